package lifecycle

import (
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// tunKey is a CNI key that changes a child's TUN. Its commands run in the endpoint's namespace, where the TUN is eth0.
type tunKey struct {
	name    string
	value   any
	invalid any    // ADD must refuse it
	show    string // a command that prints want
	want    string
	damage  string // a command that sets another value
	fault   string // a part of CHECK's error after that
}

var tunKeys = []tunKey{
	{
		name:    "mtu",
		value:   1300,
		invalid: -1,
		show:    "ip link show eth0",
		want:    "mtu 1300",
		damage:  "ip link set eth0 mtu 1290",
		fault:   "is 1290, want 1300",
	},
}

func TestKeysOfTheTUN(t *testing.T) {
	n := node.New(t, "auditInterval: 0s") // so that CHECK sees the damage before mknetd repairs it
	for _, key := range tunKeys {
		n.Run(t, key.name, func(t *testing.T) { key.followThroughLife(t, n) })
	}
}

func (key tunKey) followThroughLife(t *testing.T, n *node.Node) {
	ns := netlab.New(t)
	wantValue := func(after string) {
		t.Helper()
		if got := ns.Run(t, "sh", "-c", key.show); !strings.Contains(got, key.want) {
			t.Fatalf("after %s, want %q in:\n%s\nsee addTUN in mknetd/internal/kernel/links/plan_child.go", after, key.want, got)
		}
	}
	add := node.Call{Verb: "ADD", ContainerID: "c1", Netns: ns.Path(), IfName: "eth0"}
	add.Config = node.Keys{key.name: key.invalid}
	if _, err := n.CNI(t, add); err == nil || !strings.Contains(err.Error(), key.name) {
		t.Fatalf("ADD with the value %v: %v; want an error that names the key", key.invalid, err)
	}
	add.Config = node.Keys{key.name: key.value}
	ep := n.AddCall(t, add)
	wantValue("ADD")
	netlab.Must(t, n.Check(t, ep))
	if _, err := n.CNI(t, add); err == nil {
		t.Error("a second ADD without DEL succeeds")
	}
	wantValue("a second ADD")

	ns.Run(t, "sh", "-c", key.damage)
	if err := n.Check(t, ep); err == nil || !strings.Contains(err.Error(), key.fault) {
		t.Errorf("CHECK after %q: %v; want %q", key.damage, err, key.fault)
	}
	n.Stop(t)
	n.Start(t)
	n.AwaitRepair(t)
	wantValue("a restart, which repairs from the stored record")

	child := n.Boot(t, ep, "g1")
	wantValue("a shim has attached")
	child.Halt(t)
	wantValue("UNBIND, which makes a new TUN")
	netlab.Must(t, n.Check(t, ep))

	for range 2 {
		netlab.Must(t, n.Del(t, ep))
	}
	node.Gone(t, ep)
}
