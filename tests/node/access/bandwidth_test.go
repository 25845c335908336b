package access

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// The plugin bandwidth sends a pod's packets through an ifb device. Its limit holds, and
// that way leads past none of our checks.
func TestPodChainLimitsEgress(t *testing.T) {
	if !node.HasTCX() {
		egressLimitIsRefused(t, "tcx: always")
		return
	}
	n := node.NewDual(t, "tcx: always")
	one, two := netlab.New(t), netlab.New(t)
	a := addChain(t, n, "slow", one, chainLink{"bandwidth", map[string]any{"egressRate": shapedBits, "egressBurst": shapedBucket * 8}})
	b := n.AddPod(t, "peer", two)
	ifb := strings.Fields(netlab.Run(t, "sh", "-c", "ip -br link show type ifb | grep bwp"))[0]
	waitForLimit(t, one, b.Address, ifb)
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		const amount = 256 << 10
		for ns, addr := range map[*netlab.Namespace]string{two: f.Of(b), n.Internet: f.Internet} {
			before := passedBy(t, ifb)
			send(t, one, ns, f.Of(a.Endpoint), addr, amount)
			if passed := passedBy(t, ifb) - before; passed < amount {
				t.Errorf("%d bytes were sent to %s, %d passed the limit", amount, addr, passed)
			}
		}
		const foreign = "192.0.2.7"
		f.Run(t, one, "ip", "addr", "add", foreign, "dev", "lo")
		defer f.Run(t, one, "ip", "addr", "del", foreign+"/32", "dev", "lo")
		f.Run(t, nil, "ip", "route", "add", foreign, "dev", a.HostLink) // so that iptables lets it pass
		// The pod would not answer a question for this neighbour, and no reply could return.
		f.Run(t, nil, "ip", "neigh", "add", foreign, "lladdr", a.PodMAC().String(), "dev", a.HostLink)
		defer f.Run(t, nil, "ip", "neigh", "del", foreign, "dev", a.HostLink)
		netlab.MustNotPing(t, one, a.IP(f.Family).Gateway.String(), "-I", f.Say(foreign))
	})

	n.ApplyPolicy(t, node.Document("SecurityGroup", "ping", "{egressDefault: deny, egress: [{protocol: icmp}]}")+node.Document("Attachment", "ping", "{securityGroupRefs: [{name: ping}], endpoints: [{name: slow}]}"))
	flows := netlab.NewFlows(t)
	for _, f := range netlab.Families {
		flows.Forbid("to a pod in "+f.String(), one, two, netlab.At(f.Of(b), 99))
		flows.Forbid("to the host in "+f.String(), one, nil, netlab.At(f.Host, 99))
		flows.Forbid("from a pod in "+f.String(), two, one, netlab.At(f.Of(a.Endpoint), 99))
	}
	pingPasses := func() {
		for _, f := range netlab.Families {
			netlab.MustPing(t, one, f.Of(b))
		}
	}
	flows.Wait()
	n.Kill(t)
	netlab.Run(t, "nft", "flush ruleset")
	flows.Wait()
	n.Start(t)
	pingPasses()

	// A repair finds the place again, also if the configuration no longer asks for it.
	n.Stop(t)
	detachTCX(t, a.HostLink)
	netlab.Run(t, "sed", "-i", "s/tcx: always/tcx: auto/", n.Config)
	n.Start(t)
	n.DoctorSilent(t)
	pingPasses()
	flows.Stop()
	a.check(t)
	detachTCX(t, a.HostLink)
	a.del(t)
}

func TestEgressLimitNeedsTCX(t *testing.T) { egressLimitIsRefused(t, "tcx: never") }

// Without tcx the plugin cannot add its qdisc. The pod keeps its programs and its network.
func egressLimitIsRefused(t *testing.T, config string) {
	n, pod := node.New(t, node.PodPools, config), netlab.New(t)
	a := addChain(t, n, "slow", pod)
	limit := chainLink{"bandwidth", map[string]any{"egressRate": shapedBits, "egressBurst": shapedBucket * 8}}
	_, err := a.run(t, "ADD", limit)
	netlab.Contains(t, fmt.Sprint(err), "ingress qdisc")
	_, err = a.run(t, "DEL", limit)
	netlab.Must(t, err)
	a.check(t)
	netlab.MustPing(t, pod, netlab.InternetAddr)
	a.del(t)
}

// detachTCX removes the program at the link's ingress, and fails unless there is exactly one.
func detachTCX(t *testing.T, name string) {
	t.Helper()
	l, err := net.InterfaceByName(name)
	if err != nil {
		t.Fatal(err)
	}
	list, err := link.QueryPrograms(link.QueryOptions{Target: l.Index, Attach: ebpf.AttachTCXIngress})
	if err != nil || len(list.Programs) != 1 {
		t.Fatalf("programs of %s: %v, %v", name, list, err)
	}
	p, err := ebpf.NewProgramFromID(list.Programs[0].ID)
	if err == nil {
		err = errors.Join(link.RawDetachProgram(link.RawDetachProgramOptions{Target: l.Index, Attach: ebpf.AttachTCXIngress, Program: p}), p.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
}
