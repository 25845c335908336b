package multikernel

import (
	"syscall"
	"testing"
	"time"

	"mknet/spec/pump"
	"mknet/tests/lab/model"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

type scenario struct {
	name string
	run  func(*testing.T, *lab)
}

// play runs scenarios on one node, because its start costs more than a scenario.
func play(t *testing.T, scenarios []scenario, more ...model.Version) {
	n := node.New(t)
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) { onVersions(t, n, s.run, more...) })
	}
}

func TestDialAndListen(t *testing.T) {
	play(t, []scenario{
		{"default port without getpeername", defaultPort},
		{"reset of the listener", listenerReset},
		{"late bytes after a close", lateBytesAfterClose},
		{"late bytes after a reboot", lateBytesAfterReboot},
		{"dials", dials},
		{"errors", errorsNameTheirCause},
	}, model.MK3)
}

func TestMessages(t *testing.T) {
	play(t, []scenario{
		{"full ring", fullRing},
		{"lost, repeated and foreign", damagedMessages},
		{"lost reply to a dial", lostDialReply},
		{"gap in a frame", gapInFrame},
		{"damaged handshake", damagedHandshake},
	})
}

// A second agent plays kerf's init on port 1023.
func defaultPort(t *testing.T, l *lab) {
	c := l.add(t, 1)
	c.launchAgent("--listen", "vsock://any:1023?transport=multikernel")
	wait(t, "port 1023 is taken", func() bool { return c.Listens(1023) })
	c.launchAgent("--listen", "vsock://any:1023")
	c.logs("agent", "kerf's init")
	c.startAgent("--listen", "vsock://any?transport=multikernel")
	c.startShim("--agent", "vsock://1?transport=multikernel")
	c.online()
	c.logs("shim", "sealed=true")
}

func listenerReset(t *testing.T, l *lab) {
	c := l.boot(t, 1)
	c.shim.Kill()
	if l.version == model.MK4 {
		wait(t, "a reset hits the listener", func() bool { return c.Counts().ListenerResets > 0 })
	}
	c.startShim()
	c.online()
	netlab.Must(t, c.shim.Stop())
	netlab.Must(t, c.agent.Stop())
}

// The shim does not learn of the agent's end, and sends on to the next agent's listener.
func lateBytesAfterClose(t *testing.T, l *lab) {
	c := l.boot(t, 1, "--keepalive=1s")
	l.host.Tamper(lose)
	c.Stall()
	c.agent.Kill()
	c.startAgent()
	c.logs("shim", "the peer was silent")
	c.Resume()
	l.host.Tamper(nil)
	c.online()
	if l.version == model.MK4 && c.Counts().LateMessages == 0 {
		t.Error("no late message has reached the listener")
	}
}

// The runtime boots the child again while the old shim runs.
func lateBytesAfterReboot(t *testing.T, l *lab) {
	c := l.boot(t, 1, "--keepalive=1s")
	old := *c
	if l.version == model.MK4 { // else an early reset could end the session
		c.Stall()
	}
	c.Reboot()
	c.agent.Kill()
	c.newIdentity()
	c.startAgent()
	c.Resume()
	old.shimEnds(11, "sandbox generation mismatch")
	c.startShim()
	c.online()
}

func dials(t *testing.T, l *lab) {
	c := l.add(t, 1)
	c.startShim("--connect-timeout=1s")
	c.shimEnds(map[bool]int{false: 7, true: 6}[l.version.Resets], "mk-agent run")
	// A busy machine only makes them fewer.
	if counts := l.host.Counts(); counts.PrivilegedDials > 0 || counts.Dials > 10 {
		t.Errorf("got %+v, want at most 10 dials, none from a privileged port", counts)
	}
}

func errorsNameTheirCause(t *testing.T, l *lab) {
	const oneDial = "--connect-timeout=1ns"
	c := l.add(t, 1)
	c.startShim(oneDial, "--agent", "vsock://9:1022?transport=multikernel")
	c.shimEnds(5, "no instance has ID 9")

	c.startShim("--connect-timeout=0", "--agent", "vsock://any?transport=multikernel") // the agent's own address
	c.shimEnds(2, "needs a CID")

	l.host.SetModule(false)
	c.startShim(oneDial)
	c.shimEnds(5, "modprobe mk_transport")
	l.host.SetModule(true)

	c.Fill()
	c.startShim(oneDial)
	c.shimEnds(7, "does not empty its message ring")
	c.Resume()

	// Only the dial arrives, because bytes could crash a kernel with this listener.
	c.Tamper(func(m model.Message) []model.Message {
		if m.Op == model.Request {
			return []model.Message{m}
		}
		return nil
	})
	c.startAgent("--listen", "vsock://any:1022")
	c.startShim()
	c.logs("agent", "listen on vsock://any?transport=multikernel")
	c.shim.Kill()
	c.agent.Kill()

	c.SetModule(false)
	c.launchAgent()
	c.logs("agent", "modprobe mk_transport")
	c.Tamper(nil)
	c.SetModule(true)
	c.startShim()
	c.online()
}

// A full ring delays handshake and packets, and ends neither.
func fullRing(t *testing.T, l *lab) {
	during := func(k *model.Kernel, f func()) {
		before := k.Counts().RingFull
		k.Fill()
		f()
		wait(t, "a sender tries again", func() bool { return k.Counts().RingFull > before+10 })
		k.Resume()
	}
	c := l.add(t, 1)
	c.startAgent()
	netlab.Must(t, c.agent.Pause())
	hello := once(c.Kernel, ofHandshake('M'), func(m model.Message) []model.Message { return []model.Message{m} })
	c.startShim("--keepalive=1m")
	wait(t, "the shim sends its hello", hello)
	dials := l.host.Counts().Dials
	during(l.host, func() { c.agent.Signal(syscall.SIGCONT) })
	c.online()
	s := c.connect()
	for _, k := range []*model.Kernel{l.host, c.Kernel} {
		var finish func()
		during(k, func() { finish = exchange(t, 256<<10, s) })
		finish()
	}
	if got, more := c.counters(), l.host.Counts().Dials-dials; got.TransportRetries == 0 || more > 0 {
		t.Errorf("%d retries and %d more dials; want retries in the first session", got.TransportRetries, more)
	}
}

// The child's kernel does not repeat its reply if the host's ring is full. The agent then has
// a connection that the shim has given up.
func lostDialReply(t *testing.T, l *lab) {
	lost := once(l.host, func(m model.Message) bool { return m.Op == model.Response }, lose)
	l.boot(t, 1)
	if !lost() {
		t.Error("no reply was lost")
	}
}

func damagedMessages(t *testing.T, l *lab) {
	c := l.boot(t, 1, "--keepalive=1s")
	s := c.connect()
	for _, damage := range []func(model.Message) []model.Message{replace, lose, repeat} {
		for _, k := range []*model.Kernel{l.host, c.Kernel} {
			before := c.counters().Sessions
			for happened := once(k, ofLargeFrame, damage); !happened(); {
				exchange(t, 256<<10, s)()
			}
			if got := c.counters(); got.Sessions == before || len(got.Drops) > 0 {
				t.Fatalf("got %+v; want a new session, and no damaged packet", got)
			}
		}
	}
}

// All but the start of a largest frame is lost on an idle link. Pings would need minutes to
// fill that gap.
func gapInFrame(t *testing.T, l *lab) {
	c := l.boot(t, 1, "--sealed", "--keepalive=1s")
	begin := time.Now()
	wait(t, "the gap is made", once(l.host, func(m model.Message) bool { return m.Op == model.Data }, func(m model.Message) []model.Message {
		m.Bytes = pump.Append(nil, pump.Sealed, make([]byte, pump.MaxFrameBytes))[:model.MessageBytes]
		return []model.Message{m}
	}))
	c.online()
	t.Logf("packets pass again after %s", time.Since(begin).Round(time.Millisecond))
}

// ofHandshake matches the message that begins with a byte. Frames begin with 0.
func ofHandshake(first pump.MessageType) func(model.Message) bool {
	return func(m model.Message) bool { return len(m.Bytes) > 0 && m.Bytes[0] == byte(first) }
}

// A foreign message looks like a wrong token, but must not end the shim. A wrong token does.
func damagedHandshake(t *testing.T, l *lab) {
	c := l.add(t, 1)
	c.startAgent()
	replaced, repeated := once(l.host, ofHandshake(pump.MsgReply), replace), once(c.Kernel, ofHandshake(pump.MsgConfirm), repeat)
	c.startShim()
	c.online()
	if !replaced() || !repeated() {
		t.Errorf("a message was replaced: %t, repeated: %t; want both", replaced(), repeated())
	}
	c.shim.Kill()
	netlab.Run(t, l.Shim, "token", c.dir+"/other")
	c.startShim("--token", c.dir+"/other")
	c.shimEnds(8, "authentication failed")
}
