package side

import (
	"encoding/binary"
	"errors"
	"time"

	"golang.org/x/sys/unix"
)

// UDP flows like QUIC: in bursts with GSO and GRO, and with a window. The client numbers its messages. The server
// answers a burst with a small message, and a small message with a burst. Each datagram begins with the number.
// Nothing is sent again, so a loss only lowers the speed.
const (
	numberBytes   = 8
	datagramBytes = 1200
	burstBytes    = 32 * datagramBytes
	burstWindow   = 4                     // unanswered messages
	burstTimeout  = 10 * time.Millisecond // then the whole window counts as lost
)

// numbered writes the number into each datagram of a message.
func numbered(message []byte, number uint64) []byte {
	for at := 0; at < len(message); at += datagramBytes {
		binary.BigEndian.PutUint64(message[at:], number)
	}
	return message
}

// lastNumber returns the number of the last datagram that GRO has joined.
func lastNumber(received []byte) uint64 {
	size := numberBytes
	if len(received) >= datagramBytes {
		size = datagramBytes
	}
	return binary.BigEndian.Uint64(received[len(received)-size:])
}

// burstClient returns the step of the client's flow. The socket must have burstTimeout.
func (m *meter) burstClient(s socket, upload bool) func() error {
	in := make([]byte, 1<<16)
	out := make([]byte, numberBytes)
	if upload {
		out = make([]byte, burstBytes)
	}
	var sent, answered uint64
	return func() error {
		for sent < answered+burstWindow {
			sent++
			if _, err := s.Write(numbered(out, sent)); err != nil && !timedOut(err) {
				return err
			}
		}
		n, err := s.Read(in)
		if timedOut(err) {
			answered = sent
			return nil
		}
		if err != nil {
			return err
		}
		m.bytes.Add(int64(n))
		answered = max(answered, lastNumber(in[:n]))
		return nil
	}
}

// serveBursts runs until the socket fails.
func (m *meter) serveBursts(s socket) {
	in := make([]byte, 1<<16)
	out := make([]byte, burstBytes)
	var answered uint64
	for {
		n, client, err := unix.Recvfrom(int(s), in, 0)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return
		}
		if n < datagramBytes {
			for at := 0; at < n; at += numberBytes {
				_ = unix.Sendto(int(s), numbered(out, binary.BigEndian.Uint64(in[at:])), 0, client) // UDP may lose it
			}
			continue
		}
		m.bytes.Add(int64(n))
		if number := lastNumber(in[:n]); number != answered {
			answered = number
			_ = unix.Sendto(int(s), numbered(out[:numberBytes], number), 0, client)
		}
	}
}
