package cli

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// advised returns the command after the words before, in the only finding of the checks.
func advised(t *testing.T, n *node.Node, checks, cause, before string) string {
	t.Helper()
	found := n.Doctor(t, checks)
	if len(found) != 1 || !strings.Contains(found[0], cause) || !strings.Contains(found[0], before) {
		t.Fatalf("doctor finds %q, want one finding with %q and %q", found, cause, before)
	}
	_, command, _ := strings.Cut(found[0], before)
	if strings.HasPrefix(command, "`") {
		command, _, _ = strings.Cut(command[1:], "`")
	}
	return command
}

// follow pastes the advised command into a shell.
func follow(t *testing.T, n *node.Node, checks, cause, before string) {
	t.Helper()
	t.Setenv("SUDO_UID", "") // the reader has root's shell, also if sudo has started the tests
	netlab.Shell(t, advised(t, n, checks, cause, before))
}

func provision(t *testing.T, n *node.Node, name string) endpoint.Endpoint {
	t.Helper()
	req := api.ProvisionRequest{Sandbox: endpoint.Sandbox{ID: name, Generation: "1"}}
	req.Attachment = endpoint.Attachment{Network: node.Network, ContainerID: name, IfName: "eth0"}
	reply, err := n.Client(t).Provision(t.Context(), req)
	netlab.Must(t, err)
	return reply.Endpoint
}

func TestAdviceDeletesEachKindOfEndpoint(t *testing.T) {
	n := node.New(t, node.PodPool, "auditInterval: 0s")
	wantGone := func(t *testing.T, list ...endpoint.Endpoint) {
		t.Helper()
		n.DoctorSilent(t)
		for _, ep := range list {
			n.WaitGone(t, ep)
			if _, err := os.Stat(ep.Namespace.Path); ep.Namespace.Owned && err == nil {
				t.Errorf("%s is left", ep.Namespace.Path)
			}
		}
	}
	n.Run(t, "dead shims", func(t *testing.T) {
		ns := netlab.New(t)
		list := []endpoint.Endpoint{n.Add(t, "cni", ns, "eth0"), provision(t, n, "own")}
		// The test's shim binds by itself.
		unbind := api.UnbindRequest{Sandbox: list[1].Binding.Sandbox}
		netlab.Must(t, n.Client(t).Unbind(t.Context(), list[1].Generation, unbind))
		for _, ep := range list {
			n.Boot(t, ep, "1").Shim.Kill()
			follow(t, n, "children", "mk-shim has ended", "): ")
		}
		wantGone(t, list...)
		n.Add(t, "cni", ns, "eth0")
		provision(t, n, "own")
	})
	n.Run(t, "a pod without its link", func(t *testing.T) {
		ns := netlab.New(t)
		ep := n.AddPod(t, "web", ns)
		ns.Run(t, "ip", "link", "del", "eth0")
		follow(t, n, "objects", "interface of web", "delete its endpoint: ")
		wantGone(t, ep)
		netlab.Must(t, n.Del(t, ep))
	})
	n.Run(t, "unreadable records", func(t *testing.T) {
		t.Setenv("SUDO_UID", "")
		list := []endpoint.Endpoint{
			n.AddPod(t, "pod", netlab.New(t)), provision(t, n, "own"), n.Add(t, "child", netlab.New(t), "eth0"),
		}
		n.Stop(t)
		for i, edit := range []string{"1s/^/garbage/", "d", `s/"multikernel"/"later"/`} {
			netlab.Run(t, "sed", "-i", edit, n.Dir+"/state/endpoints/"+list[i].Generation.String()+".json")
		}
		n.Start(t)
		for _, finding := range n.Doctor(t, "health") {
			_, command, _ := strings.Cut(finding, "delete its endpoint: ")
			netlab.Shell(t, command)
		}
		wantGone(t, list...)
	})
	n.Run(t, "refusals", func(t *testing.T) {
		mknetd := func(status int, args ...string) string {
			t.Helper()
			out, messages := wantStatus(t, exec.Command(n.Daemon, append(args, "--config", n.Config)...), status)
			return out + messages
		}
		ep := n.Add(t, "delete", netlab.New(t), "eth0")
		mknetd(2, "delete", "")
		mknetd(4, "delete", "delete", "absent")
		netlab.Contains(t, mknetd(0, "endpoints", "delete"), ep.Address.String())
		child := n.Boot(t, ep, "1")
		netlab.Contains(t, mknetd(4, "delete", "delete"), "when the shim stops")
		child.Halt(t)
		n.WaitGone(t, ep)
	})
}

func TestAdviceRepairsFiles(t *testing.T) {
	n := node.New(t)
	n.InstallNetwork(t, nil)
	netlab.Must(t, os.WriteFile(n.Dir+"/net.d/05 it's $(other).conf", []byte(`{"name":"other","type":"bridge"}`), 0o644))
	follow(t, n, "cni", "get network other", "off: ")
	n.DoctorSilent(t)

	n.Stop(t)
	netlab.Shell(t, `mkdir -p $0; chmod 777 $0; echo damaged > $0/"it's.json"; rm -f $1; touch $1`, n.DeferredDir, n.Socket)
	follow(t, n, "deferred-dels", "cannot be deleted", "with mode 0700: ")
	follow(t, n, "deferred-dels", "cannot be read", "remove them: ")
	follow(t, n, "disks", "is not a socket", "remove it: ")
	wantFinding(t, n, "deferred-dels,disks")
}

func TestAdviceRestartsWithoutSystemd(t *testing.T) {
	t.Setenv("SUDO_UID", "")
	n := node.New(t)
	first := n.StartNames(t)
	old := n.StartNames(t) // it has not made the control socket
	netlab.Must(t, first.Stop())
	for _, c := range []struct{ key, value, before string }{
		{"hostAccess", "allow", "restart mknetd: "},
		{"privateRanges", "[203.0.113.0/24]", "reload the DNS proxy: "},
	} {
		netlab.Shell(t, `echo "$0: $1" >> $2`, c.key, c.value, n.Config)
		shell := exec.Command("sh", "-c", advised(t, n, "restart", c.key, c.before)+"\ntrap 'kill $!; wait' TERM; wait")
		netlab.Must(t, shell.Start())
		t.Cleanup(func() {
			netlab.Must(t, shell.Process.Signal(unix.SIGTERM))
			_ = shell.Wait() // its status is that of the signal
		})
		netlab.Eventually(t, node.Patience, func() error {
			if found := n.Doctor(t, "restart"); len(found) > 0 {
				return fmt.Errorf("doctor still finds %q", found)
			}
			return nil
		})
	}
	select {
	case <-old.Done:
	case <-time.After(node.Patience):
		t.Error("the old DNS proxy still answers, with its old configuration")
	}
	netlab.Eventually(t, node.Patience, func() error {
		_, err := netlab.Try(n.Daemon, "doctor", "--config", n.Config, "--check", "names,restart")
		return err
	})
}
