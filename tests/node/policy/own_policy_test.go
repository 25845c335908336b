package policy

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func TestOwnPolicyInEveryMode(t *testing.T) {
	const service = "203.0.113.99"
	n := node.NewDual(t)
	pod := n.BootWorkload(t, "veth", "pod", node.Keys{"podAccess": "allow"})
	netlab.Run(t, "nft", "add table inet service; add chain inet service pre { type nat hook prerouting priority -100; }")
	defer netlab.Run(t, "nft", "delete table inet service")
	var peers, outside []string
	for _, f := range netlab.Families {
		for _, ns := range []*netlab.Namespace{pod.Namespace, n.Internet, nil} {
			netlab.ListenSilentlyIn(t, ns, f)
		}
		netlab.Run(t, "nft", fmt.Sprintf("add rule inet service pre %s daddr %s dnat %[1]s to %[3]s", f.Pick("ip", "ip6"), f.Say(service), pod.AddrIn(f)))
		peers, outside = append(peers, f.Internet, pod.AddrIn(f), f.Say(service), f.Host), append(outside, f.Internet)
	}
	var all []*node.Workload
	for _, kind := range node.Kinds() {
		all = append(all, n.BootWorkload(t, kind, "w-"+kind, node.WithPolicy(node.RejectAllBut(80))))
	}
	each := func(step string, f func(*testing.T, *node.Workload)) {
		for _, w := range all {
			t.Run(step+"/"+w.Endpoint.ContainerID, func(t *testing.T) { f(t, w) })
		}
	}
	set := func(t *testing.T, w *node.Workload, port int) {
		_, err := n.Client(t).SetEndpointPolicy(t.Context(), w.Endpoint.Generation, endpoint.Policy(node.RejectAllBut(port)))
		netlab.Must(t, err)
	}
	each("from the ADD, then replaced", func(t *testing.T, w *node.Workload) {
		var open []net.Conn
		for _, peer := range peers {
			w.Rejected(t, "tcp", netlab.At(peer, 81))
			w.Rejected(t, "udp", netlab.At(peer, 81))
			c, err := w.TryDial(t, "tcp", netlab.At(peer, 80))
			netlab.Must(t, err)
			open = append(open, c)
		}
		set(t, w, 81)
		for _, c := range open {
			if err := netlab.SendAndWait(c); !errors.Is(err, unix.ECONNRESET) {
				t.Fatalf("a revoked connection to %s: %v, want a reset", c.RemoteAddr(), err)
			}
		}
	})
	rejected := func(t *testing.T, w *node.Workload, port int) {
		for _, addr := range outside {
			w.Rejected(t, "tcp", netlab.At(addr, port))
		}
	}
	admitted := func(t *testing.T, w *node.Workload, port int) {
		for _, addr := range outside {
			w.Dial(t, "tcp", netlab.At(addr, port))
		}
	}
	only81 := func(t *testing.T, w *node.Workload) {
		rejected(t, w, 80)
		admitted(t, w, 81)
	}
	n.Kill(t)
	each("without mknetd", only81)
	n.Start(t)
	each("after a restart", only81)
	netlab.Run(t, n.Daemon, "policy", "apply", "-f", netlab.WriteFile(t, node.ClosePort82), "--config", n.Config)
	each("below an ACL, then removed", func(t *testing.T, w *node.Workload) {
		only81(t, w)
		set(t, w, 82)
		rejected(t, w, 82)
		netlab.Must(t, w.CNI(t, n, "CHECK"))
		_, err := n.Client(t).RemoveEndpointPolicy(t.Context(), w.Endpoint.Generation)
		netlab.Must(t, err)
		admitted(t, w, 80)
		if needs := n.Endpoint(t, w.Endpoint.Generation).Needs; !slices.Equal(needs, pod.Endpoint.Needs) {
			t.Errorf("the record still needs %q", needs)
		}
	})
	n.DoctorSilent(t)
}

func TestOwnPolicyCommands(t *testing.T) {
	n := node.New(t, node.PodPool, "metadataAddresses: [203.0.113.80]")
	w, other := n.BootWorkload(t, "veth", "w-1", nil), n.BootWorkload(t, "veth", "other", nil)
	netlab.ListenSilently(t, w.Namespace)
	set := func(name, text string) string {
		return n.Command("policy", "set", name, "-f", netlab.WriteFile(t, text))
	}
	netlab.Contains(t, n.Command("policy", "show", "w-1"), "has no policy")
	netlab.Contains(t, set("w-1", node.RejectAllBut(80)), "endpoint/w-1 created")
	netlab.Contains(t, set("w-1", netlab.Run(t, n.Daemon, "policy", "show", "w-1", "--config", n.Config)), "unchanged")
	netlab.Contains(t, set("nobody", "{}"), "no endpoint has the name")
	netlab.Contains(t, set("w-1", "egress:\n- to: [{domain: 192.0.2.1}]"), "line 2", "use cidr")
	netlab.Contains(t, set("w-1", "egress: [{to: [{securityGroupRef: {name: web}}]}]"), `"web" does not exist`)
	n.WantTrace(t, "w-1", "other:81", "DROPPED", "no rule matches in endpoint")
	if !netlab.Closed(other.Namespace, w.Addr()+":80") {
		t.Error("ingress is open without a rule")
	}

	netlab.Run(t, n.Daemon, "policy", "apply", "-f", netlab.WriteFile(t, node.OnlyPort80), "--config", n.Config)
	netlab.Contains(t, set("w-1", "egressDefault: deny\ningress:\n"+strings.Repeat("- {protocol: udp}\n", 1024)),
		"has 1025 rules")
	c := n.Client(t)
	for _, bad := range []endpoint.Policy{"", "[]", `{"egress":null}`, `{"egress":[],"egress":[]}`} {
		if _, err := c.SetEndpointPolicy(t.Context(), w.Endpoint.Generation, bad); api.CodeOf(err) != api.InvalidArgument {
			t.Errorf("policy %q: %v", bad, err)
		}
	}
	if ep := n.Endpoint(t, w.Endpoint.Generation); string(ep.Policy) != node.RejectAllBut(80) || len(ep.Needs) != 1 {
		t.Errorf("after refused changes the record has %s and needs %q", ep.Policy, ep.Needs)
	}
	netlab.Contains(t, set("w-1", "{egressDefault: deny, ingress: [{protocol: tcp, ports: [{port: 81}]}]}"), "w-1 changed")
	for _, port := range []string{":80", ":81"} { // of the group, and its own
		_, err := other.TryDial(t, "tcp", w.Addr()+port)
		netlab.Must(t, err)
	}
	if _, err := c.SetEndpointPolicy(t.Context(), w.Endpoint.Generation, "{}"); api.CodeOf(err) != api.FailedPrecondition {
		t.Errorf("a policy that would open egress: got %v, want a refusal", err)
	}
	netlab.Contains(t, n.Command("policy", "remove", "w-1"), "w-1 deleted")
	n.BootWorkload(t, "veth", "strict", node.Keys{"hostAccess": "deny"})
	for _, metadata := range []string{"203.0.113.80/32", "64:ff9b::cb00:7150/128"} { // the second by NAT64
		netlab.Contains(t, told(n, "policy", "set", "strict", "-f", netlab.WriteFile(t, "egress: [{to: [{cidr: '"+metadata+"'}]}]")), metadata+" stays closed")
	}

	for text, words := range map[string]string{`""`: "must be an object", `{"egres":[]}`: "egres", "{}": "is empty", `{"egress":[{"to":[]}]}`: "refused"} {
		_, err := n.CNI(t, node.Call{Verb: "ADD", ContainerID: "bad", Netns: netlab.New(t).Path(), IfName: "eth0", Config: node.WithPolicy(text)})
		node.WantCode(t, err, 7, words)
	}
	n.DoctorSilent(t)
}
