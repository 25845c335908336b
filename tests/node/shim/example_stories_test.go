package shim

import (
	"io"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func TestShellExample(t *testing.T) { playStories(t, shellExample) }
func TestGoExample(t *testing.T)    { playStories(t, buildGo(t, goExample)) }

func playStories(t *testing.T, program string) {
	n := installedNode(t)
	for _, story := range exampleStories {
		n.Run(t, story.name, func(t *testing.T) { story.play(t, newExample(t, n, program)) })
	}
}

// connect starts the runtime, and opens a TCP connection from its child. Each call of use sends data both ways.
func (e *example) connect(t *testing.T) (use func()) {
	t.Helper()
	e.start(t)
	e.waitOnline(t)
	client, server := e.n.Connect(t, &node.Workload{Namespace: e.child})
	return func() {
		t.Helper()
		for from, to := range map[net.Conn]net.Conn{client: server, server: client} {
			netlab.Must(t, from.SetDeadline(time.Now().Add(node.Patience)))
			netlab.Must(t, to.SetDeadline(time.Now().Add(node.Patience)))
			_, err := from.Write([]byte{1})
			netlab.Must(t, err)
			_, err = io.ReadFull(to, make([]byte, 1))
			netlab.Must(t, err)
		}
	}
}

// prepareRelease returns a function that deletes the endpoint, also if it is unbound by then.
func (e *example) prepareRelease(t *testing.T) (release func()) {
	ep := e.n.List(t)[0]
	request := api.ReleaseRequest{Generation: ep.Generation, Sandbox: ep.Binding.Sandbox}
	return func() {
		_, err := e.n.Client(t).Release(t.Context(), request)
		netlab.Must(t, err)
	}
}

var exampleStories = []struct {
	name string
	play func(*testing.T, *example)
}{
	{"it starts again after SIGTERM and SIGINT", func(t *testing.T, e *example) {
		// A test in the background may ignore SIGINT, and bash would inherit that. A caught signal is reset by exec.
		caught := make(chan os.Signal, 1)
		signal.Notify(caught, syscall.SIGINT)
		defer signal.Stop(caught)
		for _, stop := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGTERM} {
			e.start(t)
			e.waitOnline(t)
			e.Signal(stop)
			e.mustEnd(t, 0)
		}
	}},
	{"it resumes a living child", func(t *testing.T, e *example) {
		use := e.connect(t)
		boots := e.read("boots")
		for range 2 {
			e.Kill()
			e.start(t)
			e.waitOnline(t)
			use()
		}
		if now := e.read("boots"); now != boots {
			t.Errorf("the launchers were %q, want only %q", now, boots)
		}
		e.mustStop(t)
	}},
	{"it replaces a dead child", func(t *testing.T, e *example) {
		e.connect(t)
		e.Kill()
		e.crashChild(t)
		netlab.Run(t, "flock", "/run/vms/web/running", "true")
		e.start(t)
		e.waitOnline(t)
		e.mustStop(t)
	}},
	{"the child crashes", func(t *testing.T, e *example) {
		e.connect(t)
		e.crashChild(t)
		e.mustEnd(t, 1, "exit status 137", "without the status of a job")
	}},
	{"the job ends", func(t *testing.T, e *example) {
		e.job = "-- sh -c 'exit 7'"
		e.start(t)
		e.mustEnd(t, 7)
	}},
	{"the endpoint is deleted beside it", func(t *testing.T, e *example) {
		e.connect(t)
		e.prepareRelease(t)()
		e.mustEnd(t, 1, "the endpoint is gone")
	}},
	{"the endpoint is deleted before it resumes", func(t *testing.T, e *example) {
		e.connect(t)
		release := e.prepareRelease(t)
		e.Kill()
		release()
		e.start(t)
		e.mustEnd(t, 1, "the endpoint is gone")
	}},
	{"mknetd is away at the start", func(t *testing.T, e *example) {
		e.n.Stop(t)
		e.start(t)
		e.waitForMessage(t, "waiting for mknetd")
		e.n.Start(t)
		e.waitOnline(t)
		e.mustStop(t)
	}},
	{"mknetd is away for longer than a shim waits", func(t *testing.T, e *example) {
		use := e.connect(t)
		e.n.Kill(t)
		e.Kill()
		e.start(t)
		e.waitForMessage(t, "bind: mknetd")
		e.n.Start(t)
		e.waitOnline(t)
		use()
		e.mustStop(t)
	}},
	{"wrong arguments", func(t *testing.T, e *example) {
		for want, args := range map[string][]string{
			"usage":         {"web"},
			"NAME has only": {"../web", "unix://" + e.dir + "/agent.sock", "true"},
			"nonsense":      {"web", "nonsense", "sleep", "60"},
		} {
			e.Process = start(t, e.dir+"/log", exec.Command(e.program, args...))
			e.mustEnd(t, 1, want)
		}
	}},
}

func TestShellExampleReplacesAKilledShim(t *testing.T) {
	e := newExample(t, installedNode(t), shellExample)
	use := e.connect(t)
	first := e.shimPID(t)
	if first == 0 {
		t.Fatal("the runtime has no shim")
	}
	netlab.Must(t, syscall.Kill(first, syscall.SIGKILL))
	e.waitUntil(t, "the shim's end", func() bool { return e.shimPID(t) != first })
	e.waitOnline(t)
	use()
	e.mustStop(t)
}
