package attack

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// kind is a set of kinds of parties.
type kind uint

const (
	aPod kind = 1 << iota
	aChild
	host
	machine  // behind the egress
	network  // another network of the host, as of Docker
	metadata // the cloud's service
)

// party is one end of a connection.
type party struct {
	kind
	name string
	ns   *netlab.Namespace // nil: the host
	addr netip.Addr
	ep   endpoint.Endpoint
}

func always(_, _ party) bool { return true }

// whoMayConnect is the one statement of who may open a connection. All else is closed.
// TestAccess holds iptables, our nft table and the eBPF programs to it, and
// TestAccessIsDocumented the manual.
var whoMayConnect = []struct {
	from, to kind
	allowed  func(from, to party) bool
	manual   string
}{
	{aPod | aChild, machine, always, "a pod or a child | other machines | always"},
	{
		aPod | aChild, host, func(from, _ party) bool { return from.ep.HostAccess != endpoint.Deny },
		"a pod or a child | the host | with `hostAccess: allow`, the default of pods; else only ping and the children's DNS servers",
	},
	{aPod, metadata, func(from, _ party) bool { return from.ep.HostAccess != endpoint.Deny }, "a pod | the metadata service | with `hostAccess: allow`"},
	{aPod, network, always, "a pod | bridges of Docker or libvirt | always"},
	{aPod, aPod, always, "a pod | a pod | always, also between networks"},
	{
		aPod | aChild, aChild, func(from, to party) bool {
			return from.ep.PodAccess == endpoint.Allow && to.ep.PodAccess == endpoint.Allow
		},
		"a pod or a child | a child | if both have `podAccess: allow`",
	},
	{aChild, aPod, func(from, _ party) bool { return from.ep.PodAccess == endpoint.Allow }, "a child | a pod | if the child has `podAccess: allow`"},
	{host, aPod | aChild, always, "the host | a pod or a child | always"},
	{
		machine | network, aPod | aChild, func(_, to party) bool { return to.kind == aPod && !to.ep.IPMasq },
		"other machines, and bridges of Docker or libvirt | a pod or a child | by published ports; a pod with `ipMasq: false` always",
	},
}

func mayConnect(from, to party) bool {
	for _, row := range whoMayConnect {
		if row.from&from.kind != 0 && row.to&to.kind != 0 {
			return row.allowed(from, to)
		}
	}
	return false
}

func TestAccessIsDocumented(t *testing.T) {
	suite.Slow(t)
	want := "| from | to | allowed |\n|---|---|---|\n"
	for _, row := range whoMayConnect {
		want += "| " + row.manual + " |\n"
	}
	manual, err := os.ReadFile("../../../docs/policy.md")
	check(t, err)
	if !strings.Contains(string(manual), want+"\n") {
		t.Errorf("docs/policy.md lacks this table:\n%s", want)
	}
}

// parties returns each kind of party, and endpoints with each setting.
func parties(t *testing.T, f netlab.Family, n *node.Node) []party {
	docker := netlab.New(t)
	netlab.Veth(t, netlab.End{Link: "docker0", Addr: f.Say("192.0.2.1/24"), MTUBytes: 1500}, netlab.End{NS: docker, Link: "eth0", Addr: f.Say("192.0.2.2/24"), MTUBytes: 1500})
	f.Run(t, docker, "ip", "route", "add", "default", "via", "192.0.2.1")
	netlab.Run(t, "sysctl", "-w", f.Pick("net.ipv4.conf.docker0.forwarding=1", "net.ipv6.conf.docker0.force_forwarding=1"))
	f.Run(t, n.Internet, "sh", "-ec", "ip addr add "+metadataAddr+" dev lo; ip route replace default via "+netlab.HostAddr)
	all := []party{
		{kind: host, name: "host", addr: f.Addr(netlab.HostAddr)},
		{kind: machine, name: "machine", ns: n.Internet, addr: f.Addr(netlab.InternetAddr)},
		{kind: metadata, name: "metadata", ns: n.Internet, addr: f.Addr(metadataAddr)},
		{kind: network, name: "docker", ns: docker, addr: f.Addr("192.0.2.2")},
	}
	for name, config := range map[string]map[string]any{
		"pod":           {"mode": "veth"},
		"closed-pod":    {"mode": "veth", "hostAccess": "deny", "podAccess": "deny"},
		"routed-pod":    {"mode": "veth", "ipMasq": false, "podAccess": "allow"},
		"child":         {},
		"open-child":    {"hostAccess": "allow", "podAccess": "allow"},
		"child-of-pods": {"podAccess": "allow"},
	} {
		p := party{kind: aPod, name: name, ns: netlab.New(t)}
		p.ep = n.AddCall(t, node.Call{ContainerID: name, Netns: p.ns.Path(), IfName: "eth0", Config: config})
		if p.addr = p.ep.IP(f.Family).Address; !p.ep.Mode.IsPod() {
			p.kind, p.ns = aChild, n.Boot(t, p.ep, "1").Namespace
		}
		all = append(all, p)
	}
	return all
}

func (p party) listen(t *testing.T, port uint16) (c *net.UDPConn) {
	var err error
	open := func() { c, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(p.addr, port))) }
	if p.ns == nil {
		open()
	} else {
		p.ns.Do(t, open)
	}
	check(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// Each layer closes what the table closes, without the help of the others.
func TestAccess(t *testing.T) { netlab.EachFamily(t, access) }

func access(t *testing.T, f netlab.Family) {
	const (
		noIPTables = "for t in raw security mangle filter; do iptables -t $t -F; done;"
		noNFT      = "nft delete table ip mknet;"
		noEBPF     = "for l in $links; do tc qdisc del dev $l clsact; done;"
		falseProof = "for c in INPUT FORWARD; do iptables -t mangle -A $c -j MARK --set-xmark 0x500/0x500; done;"
	)
	n := node.NewIn(t, f, "metadataAddresses: ['"+metadataAddr+"']")
	all := parties(t, f, n)
	var links string
	for _, p := range all {
		links += p.ep.HostLink + " "
	}
	// nft and eBPF need the proof of the layer before them, so alone they close more.
	plainPod := func(from, to party) bool { return from.name == "pod" && to.kind == host }
	for i, layer := range []struct {
		name, remove string
		staysOpen    func(from, to party) bool
		leaves       func(from, to party) bool // to other layers
	}{
		{name: "all layers", staysOpen: always},
		{"iptables", noNFT + noEBPF, always, func(from, to party) bool { return from.kind&(machine|network) != 0 && to.kind == aPod }},
		{name: "nft", remove: noIPTables + noEBPF, staysOpen: plainPod},
		{"nft with a false proof", noIPTables + noEBPF + falseProof, always, func(from, to party) bool {
			return (from.kind|to.kind)&aChild != 0 && to.kind&(host|metadata) == 0
		}},
		{name: "eBPF", remove: noIPTables + noNFT, staysOpen: plainPod},
	} {
		killed := false // -run may leave a layer out
		t.Run(layer.name, func(t *testing.T) {
			port, s := uint16(7000+i), &sink{seen: map[string][]string{}}
			if layer.remove != "" {
				n.Kill(t)
				killed = true
				f.Run(t, nil, "sh", "-ec", "links='"+links+"';"+layer.remove)
			}
			for _, to := range all {
				c := to.listen(t, port)
				s.read(t, to.name, c)
			}
			var open, closed []func() error
			for j, from := range all {
				id, c := fmt.Sprintf("%s%04d", mark, j), from.listen(t, 0)
				for _, to := range all {
					if from.name == to.name || from.kind == metadata || (from.kind|to.kind)&(aPod|aChild) == 0 {
						continue
					}
					_, _ = c.WriteToUDPAddrPort([]byte(id), netip.AddrPortFrom(to.addr, port)) // the host's rules may refuse at once
					want := mayConnect(from, to)
					compare := func() error {
						if got := slices.Contains(s.places(id), to.name); got != want {
							return fmt.Errorf("from %s to %s: open is %t, want %t", from.name, to.name, got, want)
						}
						return nil
					}
					if want && layer.staysOpen(from, to) {
						open = append(open, compare)
					} else if !want && (layer.leaves == nil || !layer.leaves(from, to)) {
						closed = append(closed, compare)
					}
				}
			}
			for _, compare := range open {
				netlab.Eventually(t, node.Patience, compare)
			}
			netlab.Flush(t)
			for _, compare := range closed {
				if err := compare(); err != nil {
					t.Error(err)
				}
			}
		})
		if killed {
			n.Start(t)
			for _, p := range all[4:] {
				netlab.Eventually(t, node.Patience, func() error { return n.Check(t, p.ep) })
			}
		}
	}
}
