package netlab

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// Flows is traffic that runs all the time, until Stop or the end of the test. The test fails
// if an allowed packet is lost, a TCP connection ends, or a forbidden packet arrives. A nil
// namespace is the host.
type Flows struct {
	t       testing.TB
	all     []*flow
	lossy   atomic.Bool
	stopped atomic.Bool
	running sync.WaitGroup
	sockets []io.Closer
}

type flow struct {
	name  string
	steps atomic.Int64 // replies, reads, or forbidden packets sent
}

// lost is how long a reply may take on a busy machine.
const lost = 15 * time.Second

// NewFlows returns an empty set of flows.
func NewFlows(t testing.TB) *Flows {
	f := &Flows{t: t}
	t.Cleanup(f.end)
	return f
}

// repeat calls step until Stop or its first error.
func (f *Flows) repeat(name string, pause time.Duration, step func() (done bool, err error)) {
	fl := &flow{name: name}
	f.all = append(f.all, fl)
	f.running.Go(func() {
		for ; !f.stopped.Load(); time.Sleep(pause) {
			done, err := step()
			if err != nil && !f.stopped.Load() {
				f.t.Errorf("%s %s: %v", time.Now().Format("15:04:05.000"), name, err)
				return
			}
			if done {
				fl.steps.Add(1)
			}
		}
	})
}

// socket opens a socket in a namespace, until Stop.
func socket[T io.Closer](f *Flows, ns *Namespace, open func(network, addr string) (T, error), network, addr string) (s T) {
	f.t.Helper()
	if err := ns.within(func() (err error) { s, err = open(network, addr); return err }); err != nil {
		f.t.Fatal(err)
	}
	f.sockets = append(f.sockets, s)
	return s
}

// Allow starts three flows to addr in to: a download with a silent client, UDP questions on
// one socket, and UDP questions on ever new sockets.
func (f *Flows) Allow(name string, from, to *Namespace, addr string) {
	f.t.Helper()
	f.AllowPublished(name, from, to, addr, addr)
}

// AllowPublished is like Allow for a published port: addr leads to the address inner in to.
func (f *Flows) AllowPublished(name string, from, to *Namespace, addr, inner string) {
	f.t.Helper()
	f.download(name, from, to, addr, inner)
	server := socket(f, to, net.ListenPacket, networkOf("udp", inner), inner)
	f.running.Go(func() {
		for buf := make([]byte, 32); !f.stopped.Load(); {
			if n, client, err := server.ReadFrom(buf); err == nil {
				_, _ = server.WriteTo(buf[:n], client) // the client notices a loss
			}
		}
	})
	c := socket(f, from, net.Dial, networkOf("udp", addr), addr)
	f.repeat(name+", open UDP flow", 2*time.Millisecond, func() (bool, error) { return f.ask(c) })
	f.repeat(name+", new UDP flows", 30*time.Millisecond, func() (bool, error) {
		var c net.Conn
		if err := from.within(func() (err error) { c, err = net.Dial(networkOf("udp", addr), addr); return err }); err != nil {
			return false, err
		}
		defer c.Close()
		return f.ask(c)
	})
}

func (f *Flows) ask(c net.Conn) (bool, error) {
	wait, lossy := lost, f.lossy.Load()
	if lossy {
		wait = 400 * time.Millisecond // then ask again
	}
	question := fmt.Sprint(time.Now().UnixNano())
	_ = c.SetDeadline(time.Now().Add(wait))
	_, err := io.WriteString(c, question)
	for reply := make([]byte, len(question)); err == nil && string(reply) != question; {
		_, err = c.Read(reply)
	}
	if err != nil && lossy {
		return false, nil
	}
	return err == nil, err
}

func (f *Flows) download(name string, from, to *Namespace, addr, inner string) {
	f.t.Helper()
	l := socket(f, to, net.Listen, networkOf("tcp", inner), inner)
	// A keepalive would open the client's policy for the replies again.
	client := socket(f, from, (&net.Dialer{Timeout: passes, KeepAlive: -1}).Dial, networkOf("tcp", addr), addr)
	server, err := l.Accept()
	if err != nil {
		f.t.Fatal(err)
	}
	f.sockets = append(f.sockets, server)
	buf := make([]byte, 1000)
	f.repeat(name+", download", 10*time.Millisecond, func() (bool, error) {
		_, err := server.Write(buf)
		if err == nil {
			_, err = io.ReadFull(client, buf)
		}
		return true, err
	})
}

// Forbid sends a UDP packet to addr in to every millisecond. One that arrives fails the test,
// even if no reply could return.
func (f *Flows) Forbid(name string, from, to *Namespace, addr string) {
	f.t.Helper()
	server, client := socket(f, to, net.ListenPacket, networkOf("udp", addr), addr), socket(f, from, net.ListenPacket, networkOf("udp", addr), ":0")
	var once sync.Once
	Serve(f.t, server.(*net.UDPConn), func(fd int) error {
		_, err := syscall.Read(fd, make([]byte, 1))
		if err == nil {
			once.Do(func() { f.t.Errorf("%s %s: a forbidden packet arrived", time.Now().Format("15:04:05.000"), name) })
		}
		return err
	})
	target := net.UDPAddrFromAddrPort(netip.MustParseAddrPort(addr))
	f.repeat(name, time.Millisecond, func() (bool, error) {
		_, err := client.WriteTo([]byte("!"), target)
		// EPERM is a drop in the sender's own firewall. After other errors, Wait fails.
		return err == nil || errors.Is(err, syscall.EPERM), nil
	})
}

// Pause lets allowed packets get lost while do runs. TCP connections must survive that.
func (f *Flows) Pause(do func()) {
	f.t.Helper()
	f.lossy.Store(true)
	f.Wait()
	do()
	f.Wait()
	f.lossy.Store(false)
}

// Wait returns when every flow has carried packets that were sent after the call.
func (f *Flows) Wait() {
	f.t.Helper()
	var before []int64
	for _, fl := range f.all {
		before = append(before, fl.steps.Load())
	}
	// After a long pause, TCP may wait two minutes before it tries again.
	Eventually(f.t, 4*passes, func() (err error) {
		for i, fl := range f.all {
			if fl.steps.Load() < before[i]+5 && !f.t.Failed() {
				err = errors.Join(err, errors.New(fl.name+": has stalled"))
			}
		}
		return err
	})
}

// Stop checks that all flows still work, and ends them.
func (f *Flows) Stop() {
	f.t.Helper()
	f.Wait()
	Flush(f.t)
	f.end()
}

func (f *Flows) end() {
	f.stopped.Store(true)
	for _, s := range f.sockets {
		s.Close()
	}
	f.running.Wait()
}

// networkOf returns "udp4" or "udp6", and the same for "tcp".
func networkOf(protocol, addr string) string {
	if addr[0] == '[' {
		return protocol + "6"
	}
	return protocol + "4"
}
