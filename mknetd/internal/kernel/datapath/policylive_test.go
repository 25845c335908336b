package datapath

import (
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/tests/lab/netlab"
)

// The pods open 16,000 flows as fast as they can, while the collector runs all the
// time. No allowed packet and no reply is dropped.
func TestCollectorUnderLoad(t *testing.T) {
	const flows, firstPort = 16_000, 10_000 // less than one endpoint's share
	d := open(t, Config{Flows: 131072})
	a, b := startPod(t, d, 10, 1500), startPod(t, d, 20, 1500)
	for _, p := range []*livePod{a, b} {
		// The pods have no sockets on these ports. Drop the ICMP errors of their
		// kernels, because the test counts packets.
		p.ns.Run(t, "iptables", "-A", "OUTPUT", "-p", "icmp", "-j", "DROP")
	}
	l := enforced(t, d, a, b)
	l.apply(documents(t, clientOnly))
	l.fill(65536)
	there, back := a.burst(t, "udp"), b.burst(t, "udp")

	var passes, expired atomic.Int64
	failed := make(chan error, 1)
	stop := make(chan struct{})
	var collector sync.WaitGroup
	collector.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
			}
			c, err := d.Policy().Collect()
			if err != nil {
				failed <- err
				return
			}
			passes.Add(1)
			expired.Add(int64(c.Expired))
		}
	})
	halt := sync.OnceFunc(func() { close(stop); collector.Wait() })
	defer halt()
	// On a busy machine, all flows may come during one pass.
	passed := func(n int64) {
		netlab.Eventually(t, time.Minute, func() error {
			if got := passes.Load(); got < n {
				return fmt.Errorf("%d passes of the collector, want %d", got, n)
			}
			return nil
		})
	}

	begin := time.Now()
	for sent := 0; sent < flows; {
		var requests, replies [][]byte
		for range min(burstBatch, flows-sent) {
			port := uint16(firstPort + sent)
			requests, replies = append(requests, udp(port, 53)), append(replies, udp(53, port))
			sent++
		}
		there.send(b.Address, requests)
		a.await(t, Peer, uint64(sent))
		back.send(a.Address, replies)
		b.await(t, Peer, uint64(sent))
		l.put(1<<20+sent, burstBatch, func(int) bool { return true })
		if sent >= flows/2 {
			passed(1)
		}
	}
	passed(2)
	took := time.Since(begin)
	halt()
	select {
	case err := <-failed:
		t.Error(err)
	default:
	}
	if n := a.refusedPackets(t) + b.refusedPackets(t); n != 0 {
		t.Errorf("%d packets that are allowed are dropped: %v and %v", n, a.counters(t), b.counters(t))
	}
	if got := l.reasons(nil)[policy.ConntrackFull]; got != 0 {
		t.Errorf("the table was full for %d packets", got)
	}
	admitted := 0
	all, err := d.Policy().Flows()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range all {
		if f.Source == b.Address || f.Destination == b.Address {
			admitted++
		}
	}
	if admitted != 2*flows {
		t.Errorf("%d entries of the flows, want two for each of %d", admitted, flows)
	}
	if expired.Load() < 16384 {
		t.Errorf("the collector took %d entries: want at least the 16384 that had ended before", expired.Load())
	}
	t.Logf("%d flows in %s (%.0f/s), %d passes of the collector took %d entries", flows, took.Round(time.Millisecond), flows/took.Seconds(), passes.Load(), expired.Load())
}

// 16,000 flows with only a SYN expire. An established flow stays.
func TestFlowsOfOnlyASYNExpire(t *testing.T) {
	const syns, firstPort = 16_000, 10_000
	d := open(t, Config{Flows: DefaultFlows})
	a := startPod(t, d, 10, 1500)
	netlab.Run(t, "ip", "link", "add", "sink", "arp", "off", "type", "veth", "peer", "name", "drain") // no answers come from there
	defer netlab.Run(t, "ip", "link", "del", "sink")
	netlab.Run(t, "ip", "link", "set", "sink", "up")
	netlab.Run(t, "ip", "link", "set", "drain", "up")
	netlab.Run(t, "ip", "route", "add", "192.0.2.0/24", "dev", "sink")
	l := enforced(t, d, a)
	l.apply(documents(t, clientOnly))
	l.play(protoTCP, []step{
		{"SYN", true, segment(2, 80, synFlag, 1, 0, 100, 0), true, 2},
		{"its SYN-ACK", false, segment(80, 2, synFlag|ackFlag, 9, 2, 100, 0), true, 2},
		{"its ACK", true, segment(2, 80, ackFlag, 2, 10, 100, 0), true, 2},
	})
	before := a.counters(t)[Stack].Packets
	begin := time.Now()
	out := a.burst(t, "tcp")
	for sent := 0; sent < syns; {
		var batch [][]byte
		for range min(burstBatch, syns-sent) {
			batch = append(batch, tcp(uint16(firstPort+sent), 80, synFlag))
			sent++
		}
		out.send(netip.MustParseAddr("192.0.2.1"), batch)
		a.await(t, Stack, before+uint64(sent))
	}
	netlab.Eventually(t, patience, func() error { // the last packets are counted before they are judged
		if n := l.flows(); n != 2*syns+2 {
			return fmt.Errorf("%d entries", n)
		}
		return nil
	})
	now, err := monotonic()
	if err != nil {
		t.Fatal(err)
	}
	took := time.Since(begin)
	for _, c := range []struct {
		after   time.Duration
		expired int
	}{
		{34*time.Second - took, 0}, // the first SYN: 30 s of lifetime, and 5 s more
		{37 * time.Second, 2 * syns},
		{59 * time.Minute, 0},
	} {
		got, err := d.Policy().collectAt(now + uint64(c.after))
		if err != nil || got.Expired != c.expired {
			t.Errorf("%s later: collected %+v, %v, want %d expired", c.after, got, err, c.expired)
		}
	}
	if n := l.flows(); n != 2 {
		t.Errorf("%d entries are left, want the two of the established flow", n)
	}
	if !l.in(peerAddr, protoTCP, segment(80, 2, ackFlag, 10, 2, 100, 5)) {
		t.Error("the established flow is cut")
	}
}

// A router's next hop has an MTU of 1,400 bytes. The TCP connection of a pod adapts to
// the router's ICMP error, although the pod accepts no connections and the host has
// translated its address.
func TestTCPOverASmallerHop(t *testing.T) {
	const hop, near, far = "hop0", "203.0.113.1", "203.0.113.2"
	netlab.Clean(t)
	d := open(t, Config{})
	router := netlab.Uplink(t, 1500)
	server := &livePod{ns: netlab.New(t), Endpoint: endpoint.Endpoint{Address: netip.MustParseAddr(far)}}
	router.Run(t, "ip", "link", "add", hop, "type", "veth", "peer", "name", "eth0", "netns", server.ns.Name)
	router.Run(t, "ip", "addr", "add", near+"/24", "dev", hop)
	router.Run(t, "ip", "link", "set", hop, "up")
	router.Run(t, "sysctl", "-qw", "net.ipv4.ip_forward=1")
	// Keep 1,500 on the server's link, or the TCP handshake would already agree on
	// less.
	router.Run(t, "ip", "route", "add", far+"/32", "dev", hop, "mtu", "lock", "1400")
	server.ns.Run(t, "ip", "addr", "add", far+"/24", "dev", "eth0")
	server.ns.Run(t, "ip", "link", "set", "eth0", "up")
	server.ns.Run(t, "ip", "route", "add", "default", "via", near)
	server.serve(t, 80)
	a := startPod(t, d, 10, 1500)
	netlab.Run(t, "iptables", "-t", "nat", "-A", "POSTROUTING", "-s", a.Address.String(), "-o", netlab.UplinkName,
		"-j", "MASQUERADE")
	defer netlab.Run(t, "iptables", "-t", "nat", "-F")
	l := enforced(t, d, a)
	l.apply(documents(t, clientOnly))
	a.echo(t, "tcp4", server.Address, 80, 1<<20)
	if got := l.reasons(nil); got[policy.Related] == 0 || got[policy.GroupDrop] != 0 {
		t.Errorf("%v: want errors that are related, and nothing dropped", got)
	}
	if out := a.ns.Run(t, "ip", "route", "get", far); !strings.Contains(out, "mtu 1400") {
		t.Errorf("the pod has not learnt what the hop takes: %s", out)
	}
	// An ICMP error about an unknown flow does not affect the pod.
	before := l.reasons(nil)
	quoted := ipv4{src: a.Address, dst: server.Address, proto: protoTCP, payload: segment(9, 9, ackFlag, 1, 1, 9, 0)}
	tooBig := ipv4{src: netip.MustParseAddr(near), dst: a.Address, proto: protoICMP}
	tooBig.payload = icmp(3, 4, 600, quoted.bytes()...)
	if l.run(policy.Ingress, 0, frame{ip: &tooBig}, skb{Ingress: 1}) != retDrop { // not from the node itself
		t.Error("an error that quotes an unknown flow passes")
	}
	if got := l.reasons(before)[policy.GroupDrop]; got != 1 {
		t.Errorf("%d packets dropped, want that error", got)
	}
}

// tagger adds a VLAN tag in skb->vlan_present, like a device with VLAN offload.
// BPF_PROG_TEST_RUN cannot do this.
func tagger(t *testing.T) *ebpf.Program {
	t.Helper()
	const number = 5
	p, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, License: "GPL", Instructions: asm.Instructions{
		asm.LoadImm(asm.R2, 0x0081, asm.DWord), // ETH_P_8021Q in network byte order
		asm.LoadImm(asm.R3, number, asm.DWord),
		asm.FnSkbVlanPush.Call(),
		asm.Mov.Imm(asm.R0, -1), // TC_ACT_UNSPEC
		asm.Return(),
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p
}

// A tag from VLAN offload counts like one in the frame: the frame is dropped if the
// direction has rules, for pods and for children.
func TestAcceleratedTags(t *testing.T) {
	outcomes := map[endpoint.Mode]map[policy.Direction]Outcome{
		endpoint.Veth:        {policy.Egress: Other, policy.Ingress: Other},
		endpoint.Multikernel: {policy.Egress: Stack, policy.Ingress: Delivered},
	}
	for mode, passed := range outcomes {
		t.Run(string(mode), func(t *testing.T) {
			netlab.Clean(t)
			d := open(t, Config{PassOther: true})
			a := startPodAs(t, d, 10, 1500, func(ep *endpoint.Endpoint) {
				if ep.Mode = mode; mode == endpoint.Multikernel {
					ep.HostLink = ep.Generation.HostLink()
				}
			})
			// Turn off ARP and IPv6, so that only the test's datagrams get a tag.
			a.ns.Run(t, "ip", "neigh", "replace", a.Gateway.String(), "lladdr", mac(a.Generation.HostMAC()), "dev", "eth0")
			a.ns.Run(t, "sysctl", "-qw", "net.ipv6.conf.eth0.disable_ipv6=1")
			netlab.Run(t, "ip", "neigh", "replace", a.Address.String(), "lladdr", mac(a.Generation.PeerMAC()), "dev", a.HostLink)
			netlab.Run(t, "sysctl", "-qw", "net.ipv6.conf."+a.HostLink+".disable_ipv6=1")
			tags := tagger(t)
			// Among cls_bpf filters of one priority the newest runs first.
			for _, hook := range []uint32{netlink.HANDLE_MIN_INGRESS, netlink.HANDLE_MIN_EGRESS} {
				at := netlink.FilterAttrs{LinkIndex: int(indexOf(t, d, a.HostLink)), Parent: hook, Handle: 7, Priority: FilterPriority, Protocol: unix.ETH_P_ALL}
				netlab.Must(t, netlink.FilterAdd(&netlink.BpfFilter{FilterAttrs: at, Fd: tags.FD(), Name: "tagger", DirectAction: true}))
			}
			send := map[policy.Direction]func(){
				policy.Egress:  func() { a.ns.Run(t, "bash", "-c", "echo x > /dev/udp/"+a.Gateway.String()+"/9") },
				policy.Ingress: func() { netlab.Run(t, "bash", "-c", "echo x > /dev/udp/"+a.Address.String()+"/9") },
			}
			l := enforced(t, d, a)
			for docs, enforcedIn := range map[string]map[policy.Direction]bool{
				"": {},
				"sg g {ingress: [{}]}\nat g {securityGroupRefs: [{name: g}], endpoints: [{name: ep0}]}":          {policy.Egress: true, policy.Ingress: true},
				"acl a {ingress: [{priority: 1, action: allow}]}\nat a {networkACLRef: {name: a}, pools: [all]}": {policy.Ingress: true},
			} {
				l.apply(documents(t, docs))
				for _, dir := range policy.Directions {
					want, frames := passed[dir], uint64(0)
					if enforcedIn[dir] {
						want, frames = DropVLAN, 1
					}
					before, reasons := a.counters(t)[want].Packets, l.reasons(nil)
					send[dir]()
					a.await(t, want, before+1)
					if got := l.reasons(reasons)[policy.FrameDrop]; got != frames {
						t.Errorf("%q, %s: %d frames counted as 311, want %d", docs, dir, got, frames)
					}
				}
			}
		})
	}
}

// The collector removes exactly the ended flows of a full table of 262,144 entries.
func TestCollectFullTable(t *testing.T) {
	l := newPolicyLab(t, Config{Flows: DefaultFlows}, endpoint.Multikernel, "10.9.0.10", "10.9.0.20")
	l.apply(documents(t, clientOnly))
	l.fill(DefaultFlows)
	var list []Flow
	listed := costOf(t, func() (err error) { list, err = l.d.Policy().Flows(); return err })
	if len(list) != DefaultFlows*3/4 {
		t.Errorf("%d flows listed", len(list))
	}
	var first, second Collected
	taken := costOf(t, func() (err error) { first, err = l.d.Policy().Collect(); return err })
	if first.Expired != DefaultFlows/4 || first.Entries < DefaultFlows*9/10 {
		t.Errorf("collected %+v", first)
	}
	idle := costOf(t, func() (err error) { second, err = l.d.Policy().Collect(); return err })
	if second.Expired != 0 || second.Entries != DefaultFlows*3/4 {
		t.Errorf("collected %+v", second)
	}
	for what, c := range map[string]cost{"listed": listed, "collected, with 65536 that have ended": taken, "collected, with none": idle} {
		t.Logf("%d entries %s: %s", DefaultFlows, what, c)
	}
}
