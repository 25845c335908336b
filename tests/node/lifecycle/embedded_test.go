package lifecycle

import (
	"bytes"
	"encoding/json"
	"errors"
	"net"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// In these tests, the test's own process is a runtime that embeds the shim. If mknetd killed it, the
// test would end with "signal: killed".

// carried is a child whose TUN this process has.
type carried struct {
	endpoint.Endpoint
	sandbox endpoint.Sandbox
	queue   *os.File
}

func carry(t *testing.T, n *node.Node, ep endpoint.Endpoint, generation string) carried {
	t.Helper()
	sandbox := endpoint.Sandbox{ID: "sandbox-" + ep.ContainerID + "-" + ep.IfName, Generation: generation}
	bound, err := n.Client(t).Bind(t.Context(), api.BindRequest{Selector: api.Selector{Generation: ep.Generation}, Sandbox: sandbox}, nil)
	netlab.Must(t, err)
	reply, queues, err := n.Client(t).Attach(t.Context(), ep.Generation, api.AttachRequest{Sandbox: sandbox, Nonce: bound.Nonce, Queues: 1})
	netlab.Must(t, err)
	t.Cleanup(func() { queues[0].Close() })
	return carried{Endpoint: reply.Endpoint, sandbox: sandbox, queue: queues[0]}
}

// mustReceive sends a datagram from the host, and finds it in the child's queue.
func (c carried) mustReceive(t *testing.T) {
	t.Helper()
	conn, err := net.Dial("udp", netlab.At(c.Address.String(), 9))
	netlab.Must(t, err)
	defer conn.Close()
	_, err = conn.Write([]byte(t.Name()))
	netlab.Must(t, err)
	netlab.Must(t, c.queue.SetReadDeadline(time.Now().Add(node.Patience)))
	packet := make([]byte, 2048)
	for {
		size, err := c.queue.Read(packet)
		netlab.Must(t, err)
		if bytes.Contains(packet[:size], []byte(t.Name())) {
			return
		}
	}
}

func (c carried) mustBeCutOff(t *testing.T) {
	t.Helper()
	if _, err := c.queue.Write(make([]byte, 38)); !errors.Is(err, unix.EBADFD) {
		t.Errorf("write to the old queue: got %v, want EBADFD", err)
	}
}

// recordAtFailure returns the record that a runtime reads as soon as its queue fails. It is the
// zero value if the endpoint is gone.
func (c carried) recordAtFailure(t *testing.T, n *node.Node) <-chan endpoint.Endpoint {
	record := make(chan endpoint.Endpoint, 1)
	daemon := n.Client(t)
	netlab.Must(t, c.queue.SetReadDeadline(time.Now().Add(node.Patience)))
	go func() {
		var err error
		for err == nil {
			_, err = c.queue.Read(make([]byte, 2048))
		}
		ep, _ := daemon.GetEndpoint(t.Context(), c.Generation)
		record <- ep
	}()
	return record
}

// postFromElsewhere calls mknetd from another process.
func postFromElsewhere(t *testing.T, n *node.Node, route string, request any) {
	t.Helper()
	body, err := json.Marshal(request)
	netlab.Must(t, err)
	netlab.Run(t, "curl", "-sS", "--fail-with-body", "--noproxy", "*", "--unix-socket", n.Socket,
		"-H", "Content-Type: application/json", "-d", string(body), "http://mknetd/v1/"+route)
}

func TestRuntimeOnlyLosesTheTun(t *testing.T) {
	n := node.New(t, "shimGrace: 1s")
	unbind := func(t *testing.T, c carried) {
		postFromElsewhere(t, n, "endpoints/"+c.Generation.String()+"/unbind", api.UnbindRequest{Sandbox: c.sandbox})
	}
	ways := map[string]func(*testing.T, carried){
		"DEL": func(t *testing.T, c carried) {
			if _, err := n.Client(t).DeleteEndpoint(t.Context(), c.Generation); api.CodeOf(err) != api.FailedPrecondition {
				t.Errorf("DEL while a queue is open: got %v, want FAILED_PRECONDITION", err)
			}
			n.WaitDeleted(t, c.Endpoint)
		},
		"UNBIND": unbind,
		"RELEASE": func(t *testing.T, c carried) {
			postFromElsewhere(t, n, "release", api.ReleaseRequest{Generation: c.Generation, Sandbox: c.sandbox})
		},
		"ATTACH": func(t *testing.T, c carried) {
			successor := n.Boot(t, c.Endpoint, c.sandbox.Generation)
			netlab.MustPing(t, successor.Namespace, netlab.InternetAddr)
		},
	}
	for name, takeAway := range ways {
		n.Run(t, name, func(t *testing.T) {
			other := carry(t, n, n.Add(t, "other", netlab.New(t), "eth0"), "g1")
			lost := carry(t, n, n.Add(t, "lost", netlab.New(t), "eth0"), "g1")
			record := lost.recordAtFailure(t, n)
			takeAway(t, lost)
			lost.mustBeCutOff(t)
			other.mustReceive(t)
			seen := <-record
			if shim := seen.Binding.Carrier(); seen.State == endpoint.Ready && shim != nil && shim.PID == os.Getpid() {
				t.Error("the record still had the runtime when its queue failed, so it would bind again")
			}
		})
	}
	n.Run(t, "ATTACH by itself after a new BIND", func(t *testing.T) {
		first := carry(t, n, n.Add(t, "c1", netlab.New(t), "eth0"), "g1")
		second := carry(t, n, first.Endpoint, "g1")
		first.mustBeCutOff(t)
		second.mustReceive(t)
	})
	n.Run(t, "UNBIND after the namespace has lost its path", func(t *testing.T) {
		pod := netlab.New(t)
		only := carry(t, n, n.Add(t, "c1", pod, "eth0"), "g1")
		pod.Remove(t)
		unbind(t, only)
		if out, err := netlab.Try("ip", "link", "show", only.HostLink); err == nil {
			t.Errorf("the old queue still leads to the host:\n%s", out)
		}
	})
	n.Run(t, "purge", func(t *testing.T) {
		only := carry(t, n, n.Add(t, "c1", netlab.New(t), "eth0"), "g1")
		n.Stop(t)
		netlab.Run(t, n.Daemon, "purge", "--config", n.Config, "--yes")
		only.mustBeCutOff(t)
	})
}

// A runtime lives on after a child. Only its open queue holds the endpoint.
func TestRuntimeThatClosedItsQueuesHoldsNothing(t *testing.T) {
	n := node.New(t, "shimGrace: 1h")
	c := n.Client(t)
	add := func(t *testing.T) carried { return carry(t, n, n.Add(t, "c1", netlab.New(t), "eth0"), "g1") }
	n.Run(t, "DEL", func(t *testing.T) {
		child := add(t)
		child.queue.Close()
		netlab.Must(t, n.Del(t, child.Endpoint))
		n.WaitGone(t, child.Endpoint)
	})
	n.Run(t, "postponed DEL", func(t *testing.T) {
		child := add(t)
		if _, err := c.DeleteEndpoint(t.Context(), child.Generation); api.CodeOf(err) != api.FailedPrecondition {
			t.Errorf("DEL while a queue is open: got %v, want FAILED_PRECONDITION", err)
		}
		child.mustReceive(t)
		child.queue.Close()
		n.WaitGone(t, child.Endpoint)
	})
	n.Run(t, "BIND of the next generation", func(t *testing.T) {
		child := add(t)
		next := api.BindRequest{Selector: api.Selector{Generation: child.Generation}, Sandbox: endpoint.Sandbox{ID: child.sandbox.ID, Generation: "g2"}}
		if _, err := c.Bind(t.Context(), next, nil); api.CodeOf(err) != api.FailedPrecondition {
			t.Errorf("BIND while a queue is open: got %v, want FAILED_PRECONDITION", err)
		}
		child.queue.Close()
		carry(t, n, child.Endpoint, "g2").mustReceive(t)
	})
	n.Run(t, "GC", func(t *testing.T) {
		child := add(t)
		for want := range 2 {
			reply, err := c.GC(t.Context(), api.GCRequest{Network: node.Network, Valid: &[]api.GCAttachment{}})
			if err != nil || len(reply.Deleted) != want || len(reply.Errors) > 0 {
				t.Errorf("GC: got %+v and %v, want %d deleted", reply, err, want)
			}
			child.queue.Close()
		}
	})
}

// mknetd knows a mk-shim under the name that `go install` gives it, and after an upgrade has
// replaced its file.
func TestPausedShimIsKilledWhateverItsFile(t *testing.T) {
	n := node.New(t)
	installed := t.TempDir() + "/shim"
	netlab.Run(t, "cp", n.Shim, installed)
	n.Shim = installed
	child := n.Boot(t, n.Add(t, "c1", netlab.New(t), "eth0"), "g1")
	netlab.Run(t, "cp", "--remove-destination", "/bin/true", installed)
	netlab.Must(t, child.Shim.Pause())
	defer child.Shim.Kill()
	netlab.Must(t, n.Client(t).Unbind(t.Context(), child.Endpoint.Generation, api.UnbindRequest{Sandbox: child.Sandbox}))
	child.Shim.Signal(unix.SIGCONT) // a survivor then ends by itself
	var exit *exec.ExitError
	if err := child.Shim.Wait(); !errors.As(err, &exit) || exit.Sys().(syscall.WaitStatus).Signal() != unix.SIGKILL {
		t.Errorf("the shim ended with %v, want SIGKILL", err)
	}
}
