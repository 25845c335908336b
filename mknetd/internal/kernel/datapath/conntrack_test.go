package datapath

import (
	"encoding/binary"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/suite"
)

const (
	finFlag = 0x01
	rstFlag = 0x04
)

// segment returns a TCP header with n bytes of data.
func segment(sport, dport uint16, flags uint8, seq, ack uint32, window uint16, n int) []byte {
	h := tcp(sport, dport, flags, make([]byte, n)...)
	binary.BigEndian.PutUint32(h[4:], seq)
	binary.BigEndian.PutUint32(h[8:], ack)
	binary.BigEndian.PutUint16(h[14:], window)
	return h
}

// clientOnly allows all connections from ep0, and none to it.
const clientOnly = "sg g {}\nat g {securityGroupRefs: [{name: g}], endpoints: [{name: ep0}]}"

const peerAddr = "1.2.3.4"

func clientLab(t *testing.T) *policyLab { return clientLabWith(t, Config{}) }

func clientLabWith(t *testing.T, cfg Config) *policyLab {
	l := newPolicyLab(t, cfg, endpoint.Multikernel, "10.9.0.10", "10.9.0.20")
	l.apply(documents(t, clientOnly))
	return l
}

// step is a packet from or to endpoint 0, with the expected result.
type step struct {
	what string
	out  bool
	b    []byte
	want bool
	left int // number of entries afterwards
}

func (l *policyLab) play(proto uint8, steps []step) {
	l.t.Helper()
	for i, s := range steps {
		send := l.in
		if s.out {
			send = l.out
		}
		if got := send(peerAddr, proto, s.b); got != s.want {
			l.t.Errorf("step %d, %s: passes %t, want %t", i, s.what, got, s.want)
		}
		if got := l.flows(); got != s.left {
			l.t.Errorf("step %d, %s: %d entries, want %d", i, s.what, got, s.left)
		}
	}
}

func TestTCPConnection(t *testing.T) { inEachFamily(t, testTCPConnection) }

func testTCPConnection(t *testing.T, cfg Config) {
	l := clientLabWith(t, cfg)
	const c, s, w = 1000, 5000, 64240
	up := func(flags uint8, seq, ack uint32, n int) []byte { return segment(40000, 80, flags, seq, ack, w, n) }
	down := func(flags uint8, seq, ack uint32, n int) []byte { return segment(80, 40000, flags, seq, ack, w, n) }
	open := []step{
		{"answer before the SYN", false, down(synFlag|ackFlag, s, c+1, 0), false, 0},
		{"SYN", true, up(synFlag, c, 0, 0), true, 2},
		{"SYN again", true, up(synFlag, c, 0, 0), true, 2},
		{"SYN of the other side", false, down(synFlag, s, 0, 0), false, 2},
		{"SYN-ACK", false, down(synFlag|ackFlag, s, c+1, 0), true, 2},
		{"ACK", true, up(ackFlag, c+1, s+1, 0), true, 2},
		{"data", true, up(ackFlag, c+1, s+1, 100), true, 2},
		{"data back", false, down(ackFlag, s+1, c+101, 1000), true, 2},
		{"another port", false, segment(80, 40001, ackFlag, s, c, w, 0), false, 2},
		{"SYN of the other side now", false, down(synFlag, s, 0, 0), false, 2},
	}
	closing := []step{
		{"FIN", true, up(ackFlag|finFlag, c+101, s+1001, 0), true, 2},
		{"the same FIN again", true, up(ackFlag|finFlag, c+101, s+1001, 0), true, 2},
		{"ACK of the FIN", false, down(ackFlag, s+1001, c+102, 0), true, 2},
		{"more data", false, down(ackFlag, s+1001, c+102, 500), true, 2},
		{"ACK of the data", true, up(ackFlag, c+102, s+1501, 0), true, 2},
		{"FIN back", false, down(ackFlag|finFlag, s+1501, c+102, 0), true, 2},
		{"an ACK that does not cover it", true, up(ackFlag, c+102, s+1501, 0), true, 2},
		{"the last ACK", true, up(ackFlag, c+102, s+1502, 0), true, 0},
		{"FIN back again", false, down(ackFlag|finFlag, s+1501, c+102, 0), false, 0},
	}
	l.play(protoTCP, append(open, closing...))
	for name, end := range map[string][]step{
		"resets": {
			{"RST far ahead", false, down(rstFlag, s+1001+1<<20, 0, 0), true, 2},
			{"RST behind", false, down(rstFlag, s, 0, 0), true, 2},
			{"the flow goes on", false, down(ackFlag, s+1001, c+101, 10), true, 2},
			{"RST in the window", false, down(rstFlag, s+1+10, 0, 0), true, 0},
			{"data after the RST", false, down(ackFlag, s+1001, c+101, 10), false, 0},
		},
		"own reset": {
			{"RST of the endpoint", true, up(rstFlag|ackFlag, c+101, s+1, 0), true, 0},
		},
		"ports used again": {
			{"FIN", true, up(ackFlag|finFlag, c+101, s+1001, 0), true, 2},
			{"SYN", true, up(synFlag, c+9000, 0, 0), true, 2},
			{"SYN-ACK", false, down(synFlag|ackFlag, s+9000, c+9001, 0), true, 2},
		},
	} {
		t.Run(name, func(t *testing.T) {
			l.t = t
			l.forget()
			l.play(protoTCP, append(open[1:], end...))
		})
	}
	t.Run("refused", func(t *testing.T) {
		l.t = t
		l.forget()
		l.play(protoTCP, []step{
			{"SYN", true, up(synFlag, c, 0, 0), true, 2},
			{"RST that answers nothing", false, down(rstFlag|ackFlag, 0, c+7, 0), true, 2},
			{"RST", false, down(rstFlag|ackFlag, 0, c+1, 0), true, 0},
		})
	})
	// The window is scaled only if both SYNs have the option.
	for _, scaled := range []bool{true, false} {
		l.t = t
		l.forget()
		options := []byte{2, 4, 5, 180, 1, 3, 3, 10}
		withScale := func(h []byte, yes bool) []byte {
			if yes {
				h = append(h, options...)
				h[12] = 7 << 4
			}
			return h
		}
		far := uint32(s + 1 + 1<<20)
		left := 2
		if scaled {
			left = 0
		}
		l.play(protoTCP, []step{
			{"SYN", true, withScale(up(synFlag, c, 0, 0), true), true, 2},
			{"SYN-ACK", false, withScale(down(synFlag|ackFlag, s, c+1, 0), scaled), true, 2},
			{"ACK", true, up(ackFlag, c+1, s+1, 0), true, 2},
			{"RST in the scaled window", false, down(rstFlag, far, 0, 0), true, left},
		})
	}
}

// A RST outside the receiver's window does not end the flow, and neither does the
// collector.
func TestResetsOutOfTheWindow(t *testing.T) {
	suite.Quick(t)
	l := clientLab(t)
	const c, s, w = 1000, 5000, 100
	reset := func(seq uint32) []byte { return segment(80, 7, rstFlag, seq, 0, 0, 0) }
	l.play(protoTCP, []step{
		{"SYN", true, segment(7, 80, synFlag, c, 0, w, 0), true, 2},
		{"SYN-ACK", false, segment(80, 7, synFlag|ackFlag, s, c+1, w, 0), true, 2},
		{"ACK", true, segment(7, 80, ackFlag, c+1, s+1, w, 0), true, 2},
		{"RST just behind the window", false, reset(s + 1 + w), true, 2},
		{"RST just before it", false, reset(s), true, 2},
		{"RST half the numbers away", false, reset(s + 1 + 1<<31), true, 2},
	})
	if got, err := l.d.Policy().Collect(); err != nil || got.Expired != 0 || got.Entries != 2 {
		t.Errorf("collected %+v, %v, want the flow's two entries left alone", got, err)
	}
	l.play(protoTCP, []step{
		{"data", false, segment(80, 7, ackFlag, s+1, c+1, w, 10), true, 2},
		{"data back", true, segment(7, 80, ackFlag, c+1, s+11, w, 10), true, 2},
		{"RST at the end of the window", false, reset(s + 11 + w - 1), true, 0},
	})
}
