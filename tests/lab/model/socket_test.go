package model

import (
	"fmt"
	"os"
	"os/exec"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/suite"
)

const (
	in, out, failed, hangUp = unix.POLLIN, unix.POLLOUT, unix.POLLERR, unix.POLLRDHUP

	agentPort = 1022
)

var agent = Addr{1, agentPort}

// observed has one entry for each behaviour that was seen on the real transport's code.
var observed = map[string]func(*trial){
	"connect": func(t *trial) {
		s := t.dial(agent)
		t.want(s.connect(agent), unix.EALREADY)
		t.settle()
		t.want(s.connect(agent), unix.EALREADY)
	},
	"before the answer": func(t *trial) {
		s := t.dial(agent)
		t.want(s.poll(), 0, s.takeError(), unix.Errno(0), read(s, 1), unix.ENOTCONN, write(s, "x"), unix.ENOTCONN)
	},
	"after the answer": func(t *trial) {
		s, _ := t.pair()
		t.want(s.poll(), out, s.takeError(), unix.Errno(0), write(s, ""), 0, len(t.child.ring), 0)
	},
	"getpeername": func(t *trial) {
		s, peer := t.pair()
		t.want(result(s.peerName()), unix.ENOTCONN, result(peer.peerName()), s.local)
	},
	"connect, silent peer": func(t *trial) {
		t.child.stalled = true
		s := t.dial(agent)
		t.sleep(1999 * time.Millisecond)
		t.want(s.poll(), 0)
		t.settle()
		t.want(s.poll(), out|failed, s.takeError(), unix.ETIMEDOUT)
	},
	"connect, no listener": func(t *trial) {
		s := t.dial(Addr{1, 7})
		t.sleep(3 * time.Second)
		t.want(s.takeError(), t.either(unix.ETIMEDOUT, unix.ECONNRESET))
	},
	"connect, backlog full": func(t *trial) {
		t.want(t.listener.listen(0), nil)
		first, second := t.dial(agent), t.dial(agent)
		t.settle()
		t.want(first.poll(), out, second.takeError(), unix.ECONNRESET)
	},
	"connect, unknown instance or full ring": func(t *trial) {
		t.unlocked(t.child.Fill)
		t.want(t.socket(t.host).connect(Addr{9, agentPort}), unix.EINVAL, t.socket(t.host).connect(agent), unix.ENOSPC)
	},
	"connect, answered at once": func(t *trial) {
		t.unlocked(t.child.AnswerAtOnce)
		s := t.socket(t.host)
		t.want(s.connect(agent), nil, s.poll(), out, write(s, "x"), 1)
	},
	"connect, own ID": func(t *trial) {
		t.want(t.socket(t.child).connect(agent), unix.EINVAL)
	},
	"stopped instance": func(t *trial) {
		s, _ := t.pair()
		t.unlocked(t.child.Stop)
		t.want(t.socket(t.host).connect(agent), unix.EHOSTDOWN, write(s, "x"), unix.EHOSTDOWN, t.host.counts.FailedSends, 2)
	},
	"another child has filled its ring": func(t *trial) {
		_, peer := t.pair()
		t.want(write(peer, zeros(1<<20)), RingSlots*MessageBytes)
		want := unix.ENOSPC
		if t.host.m.version == MK5 {
			want = unix.EINPROGRESS
		}
		t.want(t.socket(t.sibling).connect(Addr{0, 7}), want)
	},
	"accept": func(t *trial) {
		t.want(result(t.listener.accept()), unix.EAGAIN)
		t.dial(agent).close()
		abandoned := t.accept()
		t.want(abandoned.remote.CID, uint32(0), read(abandoned, 1), t.either(unix.EAGAIN, unix.ENOTCONN))
	},
	"write": func(t *trial) {
		s, peer := t.pair()
		t.want(write(s, zeros(5000)), 5000)
		t.settle()
		t.want(read(peer, 9000), zeros(4028), read(peer, 9000), zeros(972))
	},
	"write, ring full": func(t *trial) {
		s, _ := t.pair()
		t.want(write(s, "x"), 1, write(s, zeros(1<<20)), 62*4028, write(s, "x"), unix.ENOSPC, s.poll(), out)
	},
	"write, peer never reads": func(t *trial) {
		s, _ := t.pair()
		for range 40 {
			t.want(write(s, zeros(200_000)), 200_000)
			t.settle()
		}
	},
	"read": func(t *trial) {
		s, peer := t.pair()
		t.want(write(s, "abc"), 3, write(s, "d"), 1)
		t.settle()
		t.want(read(peer, 2), "ab", read(peer, 9), "c", read(peer, 9), "d", read(peer, 9), unix.EAGAIN)
	},
	"shutdown or close": func(t *trial) {
		for _, end := range t.endings() {
			s, peer := t.pair()
			t.want(write(s, "x"), 1)
			end(s)
			t.settle()
			t.want(peer.poll(), in|out|hangUp, read(peer, 9), "x", read(peer, 9), "", write(peer, "y"), unix.EPIPE)
		}
	},
	"shutdown or close, ring full": func(t *trial) {
		for _, end := range t.endings() {
			s, peer := t.pair()
			t.unlocked(t.child.Fill)
			end(s)
			t.unlocked(t.child.Resume)
			t.sleep(time.Minute)
			t.want(peer.poll(), out, read(peer, 9), unix.EAGAIN)
		}
	},
	"bind the port of a closed dialler": func(t *trial) {
		old, oldPeer := t.pair()
		t.vanish(old, t.child)
		s := t.socket(t.host)
		t.want(s.bind(old.local.Port), t.either(unix.EADDRINUSE, nil))
		other := t.socket(t.sibling)
		t.want(other.bind(agentPort), nil, other.listen(1), nil, s.connect(other.local), unix.EINPROGRESS)
		t.settle()
		t.want(write(oldPeer, "old"), 3)
		oldPeer.close()
		t.settle()
		t.want(read(s, 9), t.either(unix.EAGAIN, "old"), read(s, 9), t.either(unix.EAGAIN, ""))
	},
	"write to a vanished socket, port unbound": func(t *trial) {
		s, peer := t.pair()
		t.want(write(peer, "queued"), 6)
		t.unlocked(t.child.Reboot)
		t.want(write(s, "x"), 1)
		t.settle()
		t.want(s.poll()&failed, t.either(0, failed), read(s, 9), t.either("queued", unix.ENOTCONN))
	},
	"write to a vanished socket, port listening or bound": func(t *trial) {
		s, peer := t.pair()
		t.vanish(peer, t.host)
		t.want(write(s, "x"), 1, t.takePanics(), t.either(0, 1))
		t.unlocked(t.child.Reboot)
		next := t.socket(t.child)
		t.want(next.bind(agentPort), nil, write(s, "x"), 1, t.takePanics(), 1)
		t.want(next.listen(1), nil, write(s, "x"), 1, t.takePanics(), 1)
	},
	"dialler closes, then acceptor": func(t *trial) {
		s, peer := t.pair()
		s.close()
		peer.close()
		t.settle()
		t.want(t.listener.poll()&failed, t.either(0, failed), result(t.listener.accept()), t.either(unix.EAGAIN, unix.EINVAL))
		next := t.dial(agent)
		t.settle()
		reset := t.either(unix.Errno(0), unix.ECONNRESET)
		t.want(next.takeError(), reset, t.listener.takeError(), reset, t.listener.listen(9), nil)
		next, _ = t.pair()
		t.want(next.poll(), out)
	},
	"peer reboots": func(t *trial) {
		s, peer := t.pair()
		t.unlocked(t.child.Reboot)
		peer.close()
		t.sleep(time.Minute)
		t.want(s.poll(), out, read(s, 9), unix.EAGAIN)
	},
	"listener with a transport": func(t *trial) {
		s, _ := t.pair()
		t.unlocked(t.child.Reboot)
		l := t.socket(t.child)
		t.want(l.setOption(unix.SOL_SOCKET, unix.SO_ZEROCOPY, 1), nil, l.connect(Addr{}), unix.EOPNOTSUPP, l.bind(agentPort), nil, l.listen(1), nil)
		t.want(write(s, "late"), 4, t.takePanics(), 0, l.poll(), in, result(l.accept()), unix.EAGAIN)
		l.close()
		t.want(t.socket(t.child).bind(agentPort), t.either(unix.EADDRINUSE, nil))
	},
}

func TestObservedBehaviour(t *testing.T) {
	for name, run := range observed {
		for _, v := range []Version{MK2, MK4, MK5} {
			t.Run(name+"/"+v.Name, func(t *testing.T) { try(t, v, run) })
		}
	}
}

func try(t *testing.T, v Version, run func(*trial)) {
	synctest.Test(t, func(t *testing.T) {
		tr := &trial{T: t}
		m := New(&tr.panics, v)
		tr.host, tr.child, tr.sibling = m.Boot(0), m.Boot(1), m.Boot(2)
		defer tr.host.lock()()
		tr.listener = tr.socket(tr.child)
		tr.want(tr.listener.bind(agentPort), nil, tr.listener.listen(9), nil)
		run(tr)
		tr.want(tr.takePanics(), 0)
	})
}

func TestOneQueueDropsSilently(t *testing.T) {
	try(t, OneQueue, func(t *trial) {
		first, firstPeer := t.pair()
		second, secondPeer := t.pair()
		for range 2 {
			t.want(write(first, zeros(128<<10)), 128<<10)
			t.settle()
		}
		t.want(write(second, "lost"), 4)
		t.settle()
		t.want(t.child.counts.QueueFull, 1, read(firstPeer, 9), zeros(9), write(second, "next"), 4)
		t.settle()
		t.want(read(secondPeer, 9), "next")
	})
}

// A process on the model makes real system calls.
func TestPeekConsumes(t *testing.T) {
	suite.Root(t)
	tr := &trial{T: t}
	if os.Getenv("ON_THE_MODEL") == "" {
		m := New(t, MK4)
		tr.host, tr.child = m.Boot(0), m.Boot(agent.CID)
		cmd := exec.Command(os.Args[0], "-test.run=^TestPeekConsumes$")
		cmd.Env, cmd.Stdout = append(os.Environ(), "ON_THE_MODEL=1"), t.Output()
		unlock := tr.host.lock()
		l := tr.socket(tr.child)
		tr.want(l.bind(agentPort), nil, l.listen(1), nil)
		unlock()
		p, err := tr.host.Start("", cmd)
		if err != nil {
			t.Fatal(err)
		}
		for ; !p.Ended(); time.Sleep(drainDelay) {
			unlock := tr.host.lock()
			if peer, err := l.accept(); err == nil {
				_, _ = peer.write([]byte("x")) // the ring is empty
			}
			unlock()
		}
		if err := p.Wait(); err != nil {
			t.Error(err)
		}
		return
	}
	s, _ := unix.Socket(unix.AF_VSOCK, unix.SOCK_STREAM|unix.SOCK_NONBLOCK, 0)
	tr.want(s, firstFD, unix.SetsockoptInt(s, unix.AF_VSOCK, optionTransport, 1), nil)
	tr.want(unix.Connect(s, &unix.SockaddrVM{CID: agent.CID, Port: agent.Port}), unix.EINPROGRESS)
	b := make([]byte, 9)
	for n := 0; n != 1; time.Sleep(drainDelay) {
		n, _, _ = unix.Recvfrom(s, b, unix.MSG_PEEK)
	}
	tr.want(b[0], byte('x'), result(unix.Read(s, b)), unix.EAGAIN)
}

// trial is a machine whose first child listens. It holds the machine's lock.
type trial struct {
	*testing.T
	host, child, sibling *Kernel
	listener             *socket
	panics               panics
}

type panics int

func (p *panics) Errorf(string, ...any) { *p++ }

func (t *trial) takePanics() (n int) {
	t.settle()
	n, t.panics = int(t.panics), 0
	return n
}

// want compares pairs of a result and its right value.
func (t *trial) want(pairs ...any) {
	t.Helper()
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i] != pairs[i+1] {
			t.Fatalf("result %d is %.40q, want %.40q", i/2+1, fmt.Sprint(pairs[i]), fmt.Sprint(pairs[i+1]))
		}
	}
}

func (t *trial) either(mk2, sinceMK4 any) any {
	if t.host.m.version == MK2 {
		return mk2
	}
	return sinceMK4
}

func (t *trial) unlocked(f func()) {
	t.host.m.mu.Unlock()
	defer t.host.m.mu.Lock()
	f()
}

func (t *trial) sleep(d time.Duration) { t.unlocked(func() { time.Sleep(d) }) }
func (t *trial) settle()               { t.sleep(10 * drainDelay) }

func (t *trial) socket(k *Kernel) *socket {
	s := k.socket()
	t.want(s.setOption(unix.AF_VSOCK, optionTransport, 1), nil)
	return s
}

func (t *trial) dial(to Addr) *socket {
	s := t.socket(t.host)
	t.want(s.connect(to), unix.EINPROGRESS)
	return s
}

func (t *trial) accept() *socket {
	t.settle()
	s, err := t.listener.accept()
	t.want(err, nil)
	return s
}

func (t *trial) pair() (dialler, acceptor *socket) { return t.dial(agent), t.accept() }

// vanish closes s while the ring of its peer is full.
func (t *trial) vanish(s *socket, peer *Kernel) {
	t.unlocked(peer.Fill)
	s.close()
	t.unlocked(peer.Resume)
}

func (t *trial) endings() []func(*socket) {
	return []func(*socket){
		func(s *socket) { t.want(s.shutdown(unix.SHUT_RD), nil) },
		func(s *socket) { t.want(s.shutdown(unix.SHUT_WR), nil) },
		(*socket).close,
	}
}

// result is the error if there is one, else the value.
func result(value any, err error) any {
	if err != nil {
		return err
	}
	return value
}

func read(s *socket, most int) any {
	b, err := s.read(most)
	return result(string(b), err)
}

func write(s *socket, text string) any { return result(s.write([]byte(text))) }
func zeros(n int) string               { return string(make([]byte, n)) }
