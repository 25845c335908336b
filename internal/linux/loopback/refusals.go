package loopback

import (
	"cmp"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/mdlayher/socket"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// The TCP header, see RFC 9293, 3.1.
const (
	sequenceAt = 4
	flagsAt    = 13
	synAck     = 0x12
	resetAck   = 0x14
	// headerBytes reach the flags behind the longest IPv4 header.
	headerBytes = 60 + flagsAt + 1
)

// These bound the work under a flood of connections. The kernel drops the copies beyond them.
const (
	answersAtOnce = 1024
	answerPause   = 20 * time.Millisecond
)

// Refusals notes the closed TCP ports that programs try on a namespace's loopback. No flow record
// shows them. It uses raw sockets, because closing a packet socket waits for an RCU grace period.
type Refusals struct {
	taps    []tap
	closing chan struct{}
	readers sync.WaitGroup

	mu       sync.Mutex
	count    int
	refused  map[uint16]int // the count at the port's latest refusal
	answered map[uint16]bool
}

// tap gets a copy of each answer to a SYN, before the client gets that answer.
type tap struct {
	conn        *socket.Conn
	raw         syscall.RawConn
	hasIPHeader bool // only in IPv4, see raw(7) and RFC 3542, 3
}

// WatchRefusals begins to watch. Its result works also after an error, but may miss ports. Close it.
func WatchRefusals(in Namespace) (*Refusals, error) {
	r := &Refusals{closing: make(chan struct{}), refused: map[uint16]int{}, answered: map[uint16]bool{}}
	err := in.Do(func() error {
		for _, family := range []int{unix.AF_INET, unix.AF_INET6} {
			t, err := openTap(family)
			if errors.Is(err, unix.EAFNOSUPPORT) {
				continue // IPv6 is off
			} else if err != nil {
				return err
			}
			r.taps = append(r.taps, t)
		}
		return nil
	})
	for _, t := range r.taps {
		r.readers.Go(func() { r.follow(t) })
	}
	return r, err
}

func openTap(family int) (t tap, err error) {
	t.hasIPHeader = family == unix.AF_INET
	filter, err := bpf.Assemble(t.filter())
	if err != nil {
		return t, err
	}
	t.conn, err = socket.Socket(family, unix.SOCK_RAW, unix.IPPROTO_TCP, "raw", nil)
	if err != nil {
		return t, err
	}
	t.raw, err = t.conn.SyscallConn()
	err = errors.Join(err, t.conn.SetBPF(filter), t.conn.SetsockoptString(unix.SOL_SOCKET, unix.SO_BINDTODEVICE, "lo"))
	if err != nil {
		return t, errors.Join(err, t.conn.Close())
	}
	return t, nil
}

// filter passes SYN-ACKs, and the resets of closed ports, whose sequence number is 0 (RFC 9293, 3.10.7.1).
func (t tap) filter() []bpf.Instruction {
	var findTCP bpf.Instruction = bpf.LoadConstant{Dst: bpf.RegX}
	if t.hasIPHeader {
		findTCP = bpf.LoadMemShift{}
	}
	return []bpf.Instruction{
		findTCP,
		bpf.LoadIndirect{Off: flagsAt, Size: 1},
		bpf.ALUOpConstant{Op: bpf.ALUOpAnd, Val: synAck | resetAck},
		bpf.JumpIf{Val: synAck, SkipTrue: 3},
		bpf.JumpIf{Val: resetAck, SkipFalse: 3},
		bpf.LoadIndirect{Off: sequenceAt, Size: 4},
		bpf.JumpIf{Val: 0, SkipFalse: 1},
		bpf.RetConstant{Val: headerBytes},
		bpf.RetConstant{},
	}
}

func (r *Refusals) follow(t tap) {
	for {
		if err := t.raw.Read(func(fd uintptr) bool { return r.drain(t, fd) > 0 }); err != nil {
			return
		}
		select {
		case <-time.After(answerPause):
		case <-r.closing:
		}
	}
}

// drain notes the waiting answers, and returns their number.
func (r *Refusals) drain(t tap, fd uintptr) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	var packet [headerBytes]byte
	for n := range answersAtOnce {
		if _, err := unix.Read(int(fd), packet[:]); err != nil {
			return n
		}
		segment := packet[:]
		if t.hasIPHeader {
			segment = packet[packet[0]&0xf*4:]
		}
		port := binary.BigEndian.Uint16(segment)
		if segment[flagsAt]&synAck == synAck {
			r.answered[port] = true
		} else if port != 0 {
			r.count++
			r.refused[port] = r.count
		}
	}
	return answersAtOnce
}

// Ports returns the refused ports up to this moment, the latest first. It leaves out each port that
// has ever answered: its server was late, or listens in only one family.
func (r *Refusals) Ports() []uint16 {
	for _, t := range r.taps {
		_ = t.raw.Control(func(fd uintptr) { r.drain(t, fd) }) // fails only after Close
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	latestFirst := func(a, b uint16) int { return cmp.Compare(r.refused[b], r.refused[a]) }
	ports := slices.SortedFunc(maps.Keys(r.refused), latestFirst)
	return slices.DeleteFunc(ports, func(port uint16) bool { return r.answered[port] })
}

// Close ends the watch.
func (r *Refusals) Close() {
	for _, t := range r.taps {
		_ = t.conn.Close() // nothing was written
	}
	close(r.closing)
	r.readers.Wait()
}
