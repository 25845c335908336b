package netlab

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// A marker shows that its queue has passed on all earlier packets, but these may now be in the
// next queue. The longest way is between two guests, which both look for their neighbours first.
const (
	relayCrossings = 8
	kernelHops     = 16 // between two relays
)

// relays has a *func() error for each program that holds packets outside the kernel.
var relays sync.Map

// Flush returns when all packets that were sent before, and the kernels' replies to them, have
// arrived or were dropped. It sends markers behind them, through each queue of the lab. So a
// packet that is missing after Flush will never come, however slow the machine is.
//
// Flush does not wait for timers (retransmissions, shaping), nor for a program that is no Relay.
func Flush(t testing.TB) {
	t.Helper()
	if err := flush(); err != nil {
		t.Errorf("%v", err)
	}
}

func flush() error {
	err := flushKernel()
	for i := 0; i < relayCrossings && err == nil; i++ {
		relays.Range(func(pass, _ any) bool {
			err = (*pass.(*func() error))()
			return err == nil
		})
		err = errors.Join(err, flushKernel())
	}
	if err != nil {
		return fmt.Errorf("the marker behind a probe did not arrive: %w", err)
	}
	return nil
}

// Relay tells Flush of a program that carries packets, such as a pump. pass sends a marker
// through that program in both directions, and waits for it.
func Relay(t testing.TB, pass func() error) {
	relays.Store(&pass, nil)
	t.Cleanup(func() { relays.Delete(&pass) })
}

// Serve calls step for each packet of c, until c is closed. step reads one packet without
// blocking, and returns the error of that read. Flush waits for all these steps.
func Serve(t testing.TB, c syscall.Conn, step func(fd int) error) {
	t.Helper()
	raw, err := c.SyscallConn()
	Must(t, err)
	var stepping sync.Mutex
	drain := func(fd uintptr) (more bool) {
		stepping.Lock()
		defer stepping.Unlock()
		for range 4096 { // more than a queue holds; a flood must not keep Flush or Close waiting
			if step(int(fd)) != nil {
				return false
			}
		}
		return true
	}
	Relay(t, func() error {
		_ = raw.Control(func(fd uintptr) { drain(fd) }) // a closed c holds no packet
		return nil
	})
	go func() { // Close waits for a step, and ends this loop
		for raw.Read(drain) == nil {
			continue
		}
	}()
}

// Waiting returns what the socket c has received and nobody has read: the next datagram, or
// the next bytes. It does not block. Without data, it returns the socket's error or ErrDropped.
func Waiting(c any) (data []byte, err error) {
	raw, err := c.(syscall.Conn).SyscallConn()
	if err != nil {
		return nil, err
	}
	size, data := 0, make([]byte, 1<<16)
	if closed := raw.Control(func(fd uintptr) { size, err = unix.Read(int(fd), data) }); closed != nil {
		return nil, closed
	}
	if errors.Is(err, unix.EAGAIN) {
		err = ErrDropped
	} else if _, stream := c.(*net.TCPConn); stream && size == 0 {
		err = io.EOF
	}
	return data[:max(size, 0)], err
}

// Arrived is Waiting after a Flush.
func Arrived(t testing.TB, c any) ([]byte, error) {
	t.Helper()
	Flush(t)
	return Waiting(c)
}

// loop is a socket that sends to itself, in a namespace without rules.
var loop struct {
	sync.Mutex
	*os.File
	begun     atomic.Uint64 // the number of the latest flush
	succeeded uint64
}

func openLoop() error {
	return apart(func() error { return unix.Unshare(unix.CLONE_NEWNET) }, func() error {
		fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		loop.File = os.NewFile(uintptr(fd), "loop")
		self := &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: 7}
		return errors.Join(End{Link: "lo"}.raise(), unix.Bind(fd, self), unix.Connect(fd, self),
			unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: 1}))
	})
}

// flushKernel lets parallel probes share a flush: each one that begins after the call will do.
func flushKernel() error {
	beforeCall := loop.begun.Load()
	loop.Lock()
	defer loop.Unlock()
	if loop.succeeded > beforeCall {
		return nil
	}
	number := loop.begun.Add(1)
	if err := flushCPUs(); err != nil {
		return err
	}
	loop.succeeded = number
	return nil
}

// flushCPUs sends markers through the backlog of each CPU. lo and veth put a packet there,
// whatever its namespace is (enqueue_to_backlog in net/core/dev.c).
func flushCPUs() error {
	var all unix.CPUSet
	return apart(func() error { return unix.SchedGetaffinity(0, &all) }, func() (err error) {
		for cpu, left := 0, all.Count(); left > 0 && err == nil; cpu++ {
			if all.IsSet(cpu) {
				left--
				err = flushCPU(cpu)
			}
		}
		return errors.Join(err, unix.SchedSetaffinity(0, &all))
	})
}

func flushCPU(cpu int) error {
	var one unix.CPUSet
	one.Set(cpu)
	err := unix.SchedSetaffinity(0, &one)
	for hop := 0; hop < kernelHops && err == nil; {
		marker := newMarker()
		_, err = loop.WriteString(marker)
		for got := make([]byte, len(marker)); err == nil && string(got) != marker; {
			_, err = loop.Read(got)
		}
		if errors.Is(err, unix.EAGAIN) { // a flood has filled the backlog
			err = nil
		} else {
			hop++
		}
	}
	return err
}

// newMarker returns 16 bytes that no other packet has.
func newMarker() string { return fmt.Sprintf("marker%010d", markers.Add(1)) }

var markers atomic.Uint32
