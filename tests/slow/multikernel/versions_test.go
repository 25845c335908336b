package multikernel

import (
	"syscall"
	"testing"
	"time"

	"mknet/tests/lab/model"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func TestStatesOfTheKernel(t *testing.T) {
	n := node.New(t)
	t.Run("restarts", func(t *testing.T) { on(t, n, restarts, model.MK5, model.PatchedMK2, model.OneQueue) })
	t.Run("stopped instance", func(t *testing.T) { on(t, n, stoppedInstance, model.MK3, model.MK5) })
	t.Run("failed sends", func(t *testing.T) { on(t, n, failedSends, model.MK5) })
	t.Run("few calls", func(t *testing.T) { on(t, n, fewCalls, model.MK5) })
}

// A TCP connection survives a new shim and a new agent, also if connect succeeds at once.
func restarts(t *testing.T, l *lab) {
	c := l.boot(t, 1, "--keepalive=1s")
	s := c.connect()
	c.AnswerAtOnce()
	c.shim.Kill()
	c.startShim("--keepalive=1s")
	exchange(t, 256<<10, s)()
	c.agent.Kill()
	c.startAgent()
	exchange(t, 256<<10, s)()
}

// The pump silently reads single messages if the shim's seccomp filter refuses recvmmsg.
func fewCalls(t *testing.T, l *lab) {
	t.Setenv("GODEBUG", "schedtrace=200")
	c := l.boot(t, 1)
	const messages = 128
	exchange(t, messages*model.MessageBytes, c.connect())()
	for name, k := range map[string]*model.Kernel{"shim": l.host, "agent": c.Kernel} {
		if saved := k.Counts().SavedReads; saved < messages/4 {
			t.Fatalf("the %s saved %d reads for %d messages, want a quarter or more", name, saved, messages)
		}
		c.logs(name, "gomaxprocs=1 ")
	}
}

func stoppedInstance(t *testing.T, l *lab) {
	c := l.add(t, 1)
	c.Stop()
	c.startShim("--connect-timeout=1ns")
	c.shimEnds(7, "instance 1 does not run")
	c.startShim("--connect-timeout=1ns", "--agent", "vsock://0?transport=multikernel")
	c.shimEnds(5, "or it is this kernel")
}

// The kernel logs every failed send. A busy machine only makes them fewer.
func failedSends(t *testing.T, l *lab) {
	fewDuringStall := func(where string, sender, receiver *model.Kernel, begin func()) {
		before, since := sender.Counts().FailedSends, time.Now()
		receiver.Fill()
		begin()
		wait(t, "a send fails", func() bool { return sender.Counts().FailedSends > before })
		time.Sleep(time.Second)
		got, took := sender.Counts().FailedSends-before, time.Since(since)
		receiver.Resume()
		if most := 35 + int(5*took.Seconds()); got > most {
			t.Errorf("%s: %d failed sends in %s, want at most %d", where, got, took, most)
		}
	}
	c := l.add(t, 1)
	c.startAgent()
	netlab.Must(t, c.agent.Pause())
	hello := once(c.Kernel, ofHandshake('M'), func(m model.Message) []model.Message { return []model.Message{m} })
	c.startShim("--keepalive=1m")
	wait(t, "the shim sends its hello", hello)
	fewDuringStall("handshake", c.Kernel, l.host, func() { c.agent.Signal(syscall.SIGCONT) })
	c.online()
	s := c.connect()
	var finish func()
	fewDuringStall("pump", l.host, c.Kernel, func() { finish = exchange(t, 256<<10, s) })
	finish()
}
