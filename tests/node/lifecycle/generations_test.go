package lifecycle

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
)

// Older generations of an endpoint or a sandbox must have no effect.
func testOlderGenerations(t *testing.T, n *node.Node) {
	n.Run(t, "cache entry", func(t *testing.T) { staleCache(t, n) })
	n.Run(t, "shim", func(t *testing.T) { staleShim(t, n) })
	n.Run(t, "descriptor of the TUN", func(t *testing.T) { staleDescriptor(t, n) })
	n.Run(t, "rebooted child", func(t *testing.T) { rebootedChild(t, n) })
	n.DoctorSilent(t)
}

// An old cache entry must not delete the newer endpoint of the same attachment.
func staleCache(t *testing.T, n *node.Node) {
	pod := netlab.New(t)
	first := n.Add(t, "c1", pod, "eth0")
	entries, err := filepath.Glob(n.Dir + "/cache/*")
	if err != nil || len(entries) == 0 {
		t.Fatalf("no cache entry after ADD: %v", err)
	}
	saved := map[string][]byte{}
	for _, name := range entries {
		if saved[name], err = os.ReadFile(name); err != nil {
			t.Fatal(err)
		}
	}
	if err := n.Del(t, first); err != nil {
		t.Fatal(err)
	}
	second := n.Add(t, "c1", pod, "eth0")
	if second.Generation == first.Generation {
		t.Fatal("both endpoints have the same generation")
	}
	for name, text := range saved { // restore the old cache
		if err := os.WriteFile(name, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	// The answer does not matter, but the newer endpoint must stay.
	_, _ = n.CNI(t, node.Call{Verb: "DEL", ContainerID: "c1", Netns: pod.Path(), IfName: "eth0"})
	if n.Endpoint(t, second.Generation) == nil {
		t.Fatal("the stale cache deleted the newer endpoint")
	}
	ctx := t.Context()
	if _, err := n.Client(t).DeleteEndpoint(ctx, first.Generation); err != nil {
		t.Errorf("DEL of the old generation: %v", err)
	}
	if n.Endpoint(t, second.Generation) == nil {
		t.Fatal("DEL of the old generation deleted the newer endpoint")
	}
}

// If a newer sandbox generation is bound, an older shim can neither unbind nor attach.
func staleShim(t *testing.T, n *node.Node) {
	pod := netlab.New(t)
	ep := n.Add(t, "c1", pod, "eth0")
	c, ctx := n.Client(t), t.Context()
	older, newer := endpoint.Sandbox{ID: "s1", Generation: "g1"}, endpoint.Sandbox{ID: "s1", Generation: "g2"}
	first, err := c.Bind(ctx, api.BindRequest{Selector: api.Selector{Generation: ep.Generation}, Sandbox: older}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Bind(ctx, api.BindRequest{Selector: api.Selector{Generation: ep.Generation}, Sandbox: newer}, nil); api.CodeOf(err) != api.FailedPrecondition {
		t.Errorf("BIND to another sandbox generation while bound: got %v, want FAILED_PRECONDITION", err)
	}
	again, err := c.Bind(ctx, api.BindRequest{Selector: api.Selector{Generation: ep.Generation}, Sandbox: older}, nil)
	if err != nil {
		t.Errorf("BIND of the same sandbox generation again: %v", err)
	}
	if again.Nonce == first.Nonce {
		t.Error("both BINDs gave the same nonce")
	}
	if err := c.Unbind(ctx, ep.Generation, api.UnbindRequest{Sandbox: older}); err != nil {
		t.Fatal(err)
	}
	bound, err := c.Bind(ctx, api.BindRequest{Selector: api.Selector{Generation: ep.Generation}, Sandbox: newer}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Unbind(ctx, ep.Generation, api.UnbindRequest{Sandbox: older}); api.CodeOf(err) != api.StaleGeneration {
		t.Errorf("stale UNBIND: got %v, want STALE_GENERATION", err)
	}
	for name, req := range map[string]api.AttachRequest{
		"stale sandbox":      {Sandbox: older, Nonce: bound.Nonce, Queues: 1},
		"stale nonce":        {Sandbox: newer, Nonce: again.Nonce, Queues: 1},
		"nonce of the first": {Sandbox: newer, Nonce: first.Nonce, Queues: 1},
		"no nonce":           {Sandbox: newer, Queues: 1},
	} {
		if _, files, err := c.Attach(ctx, ep.Generation, req); api.CodeOf(err) != api.StaleGeneration && api.CodeOf(err) != api.InvalidArgument {
			t.Errorf("%s: ATTACH gave %d descriptors and %v", name, len(files), err)
		}
	}
	if got := n.Endpoint(t, ep.Generation); got.Binding == nil || got.Binding.Sandbox != newer {
		t.Errorf("binding is %v, want %s", got.Binding, newer)
	}
}

// The shim of a former sandbox keeps a descriptor of the TUN. It is useless after a newer
// sandbox generation is bound.
func staleDescriptor(t *testing.T, n *node.Node) {
	pod := netlab.New(t)
	ep := n.Add(t, "c1", pod, "eth0")
	c, ctx := n.Client(t), t.Context()
	older, newer := endpoint.Sandbox{ID: "s1", Generation: "g1"}, endpoint.Sandbox{ID: "s1", Generation: "g2"}
	attach := func(s endpoint.Sandbox) []*os.File {
		t.Helper()
		bound, err := c.Bind(ctx, api.BindRequest{Selector: api.Selector{Generation: ep.Generation}, Sandbox: s}, nil)
		if err != nil {
			t.Fatal(err)
		}
		_, files, err := c.Attach(ctx, ep.Generation, api.AttachRequest{Sandbox: s, Nonce: bound.Nonce, Queues: 1})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			for _, f := range files {
				f.Close()
			}
		})
		return files
	}
	stale := attach(older)[0]
	// The test process plays the shim. It keeps its descriptor after UNBIND.
	if err := c.Unbind(ctx, ep.Generation, api.UnbindRequest{Sandbox: older}); err != nil {
		t.Fatal(err)
	}
	attach(newer)
	if _, err := stale.Write(make([]byte, 38)); !errors.Is(err, unix.EBADFD) && !errors.Is(err, unix.EIO) {
		t.Errorf("write to the stale descriptor: got %v, want EBADFD", err)
	}
	netlab.MustNotPing(t, nil, ep.Address.String())
	netlab.Must(t, unix.SetNonblock(int(stale.Fd()), true))
	if got, err := netlab.Waiting(stale); !errors.Is(err, unix.EBADFD) {
		t.Errorf("read from the stale descriptor: got %d bytes and %v, want EBADFD", len(got), err)
	}
}

// While a shim lives, a DEL of its endpoint is refused and recorded. mknetd completes it
// after the shim has ended.
func TestDelWaitsForTheShim(t *testing.T) {
	n := node.New(t)
	refused := func(t *testing.T) *node.Child {
		t.Helper()
		ep := n.Add(t, "c1", netlab.New(t), "eth0")
		child := n.Boot(t, ep, "g1")
		var refusal error
		process.Until(node.Patience, func() bool { // if mknetd answers late, mk-cni queues the DEL and succeeds
			_, refusal = n.CNI(t, node.Call{Verb: "DEL", ContainerID: ep.ContainerID, Netns: ep.Namespace.Path, IfName: ep.IfName})
			return refusal != nil
		})
		node.WantCode(t, refusal, 11, "mk-shim")
		if got := n.Endpoint(t, ep.Generation); got == nil || got.DeleteRequested == nil {
			t.Fatal("the refused DEL was not recorded")
		}
		return child
	}
	n.Run(t, "until UNBIND", func(t *testing.T) {
		child := refused(t)
		if err := child.Shim.Stop(); err != nil {
			t.Errorf("mk-shim: %v", err)
		}
		n.WaitGone(t, child.Endpoint)
		if err := n.Del(t, child.Endpoint); err != nil {
			t.Errorf("DEL again: %v", err)
		}
	})
	n.Run(t, "until it dies, across a restart of mknetd", func(t *testing.T) {
		child := refused(t)
		n.Kill(t)
		netlab.MustPing(t, child.Namespace, netlab.InternetAddr) // the pump works without mknetd
		n.Start(t)
		netlab.MustPing(t, child.Namespace, netlab.InternetAddr)
		child.Shim.Kill()
		n.WaitGone(t, child.Endpoint)
	})
	n.Run(t, "not if it is dead", func(t *testing.T) {
		ep := n.Add(t, "c1", netlab.New(t), "eth0")
		n.Boot(t, ep, "g1").Shim.Kill()
		if err := n.Del(t, ep); err != nil {
			t.Errorf("DEL: %v", err)
		}
		node.Gone(t, ep)
	})
	n.DoctorSilent(t)
}

// If the shim does not end within the grace period, mknetd takes its child away.
func TestDelEndsTheShimAfterTheGracePeriod(t *testing.T) {
	n := node.New(t, "shimGrace: 1s")
	ep := n.Add(t, "c1", netlab.New(t), "eth0")
	child := n.Boot(t, ep, "g1")
	// Do not use mk-cni, because it queues a DEL that takes too long on a busy machine.
	if _, err := n.Client(t).DeleteEndpoint(t.Context(), ep.Generation); api.CodeOf(err) != api.FailedPrecondition {
		t.Fatalf("DEL while the shim lives: got %v, want FAILED_PRECONDITION", err)
	}
	_ = child.Shim.Wait() // tests/node/shim checks its exit code
	n.WaitGone(t, ep)
	n.DoctorSilent(t)
}

// A rebooted child is a new sandbox generation. After the old shim has ended, the new one
// gets a new TUN.
func rebootedChild(t *testing.T, n *node.Node) {
	pod := netlab.New(t)
	ep := n.Add(t, "c1", pod, "eth0")
	old := n.Boot(t, ep, "g1")
	old.Shim.Kill()
	old.Agent.Kill()
	n.DoctorNames(t, "mk-shim has ended")
	child := n.Boot(t, ep, "g2")
	netlab.MustPing(t, child.Namespace, netlab.InternetAddr)
	// The old shim starts again and is refused.
	old.StartShim(t)
	if old.Shim.Wait() == nil {
		t.Error("the stale shim exited 0")
	}
	netlab.MustPing(t, child.Namespace, netlab.InternetAddr)
	if err := child.Shim.Stop(); err != nil {
		t.Error(err)
	}
}
