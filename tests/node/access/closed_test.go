package access

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// udpSocket listens in ns (nil: the host) until the test ends.
func udpSocket(t *testing.T, ns *netlab.Namespace, addr string) (c *net.UDPConn) {
	t.Helper()
	var err error
	network := "udp4"
	if strings.HasPrefix(addr, "[") {
		network = "udp6"
	}
	listen := func() { c, err = net.ListenUDP(network, net.UDPAddrFromAddrPort(netip.MustParseAddrPort(addr))) }
	if ns == nil {
		listen()
	} else {
		ns.Do(t, listen)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// forbidden has the datagrams that must not arrive.
type forbidden struct {
	sends     []func(when string)
	receivers []*net.UDPConn
}

// watch listens on port 7000 of addr.
func (d *forbidden) watch(t *testing.T, ns *netlab.Namespace, addr string) {
	d.receivers = append(d.receivers, udpSocket(t, ns, netlab.At(addr, 7000)))
}

// end fails the test if a datagram has arrived.
func (d *forbidden) end(t *testing.T) {
	netlab.Flush(t)
	for _, c := range d.receivers {
		if text, err := netlab.Waiting(c); !errors.Is(err, netlab.ErrDropped) {
			t.Errorf("a datagram has arrived: %s (error: %v)", text, err)
		}
	}
}

func (d *forbidden) add(t *testing.T, f netlab.Family, name string, from *netlab.Namespace, to ...[]string) {
	c := netlab.ListenUDPIn(t, from, f.Family, 0)
	for _, addr := range slices.Concat(to...) {
		target := netip.MustParseAddrPort(netlab.At(addr, 7000))
		d.sends = append(d.sends, func(when string) { _, _ = c.WriteToUDPAddrPort([]byte(when+": "+name+" to "+addr), target) })
	}
}

func (d *forbidden) send(when string) {
	for _, send := range d.sends {
		send(when)
	}
}

// during sends all the time while change runs, and once more afterwards.
func (d *forbidden) during(when string, change func()) {
	var sender sync.WaitGroup
	var done atomic.Bool
	defer d.send(when + ", afterwards")
	defer sender.Wait()
	defer done.Store(true)
	sender.Go(func() {
		for ; !done.Load(); time.Sleep(2 * time.Millisecond) {
			d.send(when)
		}
	})
	change()
}

// Not one forbidden datagram arrives, whatever is flushed, and whether mknetd runs or not.
func TestClosedStaysClosed(t *testing.T) {
	const metadata = "203.0.113.80"
	n := node.NewDual(t, "metadataAddresses: ["+metadata+", '"+netlab.IPv6.Say(metadata)+"']", "routedFrom: []")
	child, sibling := n.Boot(t, n.Add(t, "child", netlab.New(t), "eth0"), "1"), n.Boot(t, n.Add(t, "sibling", netlab.New(t), "eth0"), "1")
	var guests []*node.Workload
	for _, kind := range node.Kinds() {
		if kind != "veth" && kind != "multikernel" {
			guests = append(guests, n.BootWorkload(t, kind, kind, nil))
		}
	}
	plain, strict := n.BootWorkload(t, "veth", "plain", nil), n.BootWorkload(t, "veth", "strict", node.Keys{"hostAccess": "deny"})
	policed := n.BootWorkload(t, "veth", "policed", nil)
	n.ApplyPolicy(t, node.Document("SecurityGroup", "none", "{egressDefault: deny}")+node.Document("Attachment", "none", "{securityGroupRefs: [{name: none}], endpoints: [{name: policed}]}"))

	var datagrams forbidden
	defer datagrams.end(t)
	for _, f := range netlab.Families {
		f.Run(t, n.Internet, "ip", "addr", "add", metadata, "dev", "lo")
		f.Run(t, n.Internet, "ip", "route", "add", "10.91.0.0/24", "via", netlab.HostAddr)
		for _, ns := range []*netlab.Namespace{nil, n.Internet, sibling.Namespace, plain.Namespace, policed.Namespace} {
			datagrams.watch(t, ns, f.Say("0.0.0.0"))
		}
		var toGuests []string
		for _, w := range guests {
			toGuests = append(toGuests, w.AddrIn(f))
			datagrams.watch(t, w.Namespace, f.Pick(w.Endpoint.GuestView().Address.Addr().String(), "::")) // not for its own broadcasts
		}
		toSibling, toPlain, toPoliced, transit := f.Of(sibling.Endpoint), plain.AddrIn(f), policed.AddrIn(f), child.Endpoint.TransitHost
		ofHost := []string{f.Host, transit.String(), transit.Next().Next().String(), "198.51.100.255", "255.255.255.255", "224.0.0.1", metadata}
		if f == netlab.IPv6 { // a sender would hear its own multicast
			ofHost = []string{f.Host, child.Endpoint.HostAddress6().String(), f.Say(metadata)}
		}
		datagrams.add(t, f, "child", child.Namespace, []string{toSibling, toPlain}, toGuests, ofHost)
		datagrams.add(t, f, "pod with hostAccess deny", strict.Namespace, ofHost)
		datagrams.add(t, f, "pod with policy", policed.Namespace, []string{f.Internet, toPlain})
		datagrams.add(t, f, "plain pod", plain.Namespace, []string{toSibling, toPoliced}, toGuests)
		datagrams.add(t, f, "another machine", n.Internet, []string{toSibling, toPlain, toPoliced}, toGuests)
		datagrams.add(t, f, "host", nil, []string{toPoliced})
		for i, w := range guests {
			datagrams.add(t, f, w.Endpoint.ContainerID, w.Namespace, []string{toSibling, toPlain}, toGuests[:i], toGuests[i+1:], ofHost)
		}
	}
	step := func(when string, change func()) {
		datagrams.during(when, change)
		netlab.MustPing(t, child.Namespace, child.Endpoint.Gateway.String()) // behind the datagrams in the pump
	}
	repaired := func(when string, change func()) {
		step(when, func() { change(); n.AwaitRepair(t) })
		n.DoctorSilent(t)
		for _, f := range netlab.Families {
			netlab.MustPing(t, child.Namespace, f.Internet)
			for _, w := range append(guests, strict) {
				netlab.MustPing(t, w.Namespace, f.Internet)
			}
		}
	}
	flushes := []string{"iptables -t raw -F", "iptables -t security -F MKNET-NEW", "iptables -t security -F MKNET-TO", "iptables -t security -F", "iptables -F"}
	inEach := func(commands ...string) (all []string) {
		for _, f := range netlab.Families {
			for _, command := range commands {
				all = append(all, f.Say(command))
			}
		}
		return append(all, "nft flush ruleset")
	}
	repaired("no flush", func() {})
	for _, flush := range inEach(strings.Join(flushes, ";"), "nft delete table ip mknet") {
		repaired(flush, func() {
			netlab.Shell(t, flush)
			n.DoctorExplains(t, plain.Namespace, "objects: ")
		})
	}
	step("a kill", func() { n.Kill(t) })
	for _, flush := range inEach(flushes...) {
		step(flush+" while mknetd is down", func() { netlab.Shell(t, flush) })
	}
	n.DoctorNames(t, "mknetd does not run")
	var refusals sync.WaitGroup // each takes a timeout
	defer refusals.Wait()
	for _, f := range netlab.Families {
		onHost, inPod := netlab.ServeTCP(t, nil, netlab.At(f.Host, 7000)), netlab.ServeTCP(t, plain.Namespace, netlab.At(plain.AddrIn(f), 7000))
		netlab.MustConnect(t, plain.Namespace, onHost)
		netlab.MustConnect(t, nil, inPod)
		for from, to := range map[*netlab.Namespace]string{child.Namespace: onHost, policed.Namespace: onHost, n.Internet: inPod} {
			refusals.Go(func() { netlab.MustNotConnect(t, from, to) })
		}
	}
	refusals.Wait()
	repaired("a restart", func() { n.Start(t) })
}

func TestOtherMachinesNeedPublishedPorts(t *testing.T) {
	netlab.EachFamily(t, otherMachinesNeedPublishedPorts)
}

func otherMachinesNeedPublishedPorts(t *testing.T, f netlab.Family) {
	const friend = "203.0.113.7"
	n := node.NewIn(t, f, "routedFrom: ['"+friend+"/32']")
	f.Run(t, n.Internet, "ip", "addr", "add", friend, "dev", "lo")
	f.Run(t, n.Internet, "ip", "route", "add", "10.91.0.0/24", "via", netlab.HostAddr)
	defer f.Run(t, nil, "iptables", "-t", "nat", "-F", "PREROUTING")
	for port, publish := range map[string]bool{"8001": true, "8002": false} {
		ns := netlab.New(t)
		addr := f.Of(n.AddPod(t, port, ns, map[string]any{"publishPorts": publish}))
		server := netlab.ServeTCP(t, ns, netlab.At(addr, 80))
		f.Run(t, nil, "iptables", "-t", "nat", "-A", "PREROUTING", "-p", "tcp", "--dport", port, "-j", "DNAT", "--to-destination", server)
		netlab.MustPing(t, n.Internet, addr, "-I", f.Say(friend))
		netlab.MustConnect(t, nil, server)
		netlab.MustNotConnect(t, n.Internet, server)
	}
	netlab.MustConnect(t, n.Internet, netlab.At(f.Host, 8001))
	netlab.MustNotConnect(t, n.Internet, netlab.At(f.Host, 8002))
	if found := n.Doctor(t); len(found) != 1 || !strings.Contains(found[0], "refused from "+f.Internet+", because routedFrom") {
		t.Errorf("doctor must name only the machine that is not listed: %q", found)
	}
	f.Run(t, nil, "sed", "-i", "s|^routedFrom: .*|routedFrom: ['"+netlab.InternetAddr+"/32']|", n.Config) // its advice
	n.Stop(t)
	n.Start(t)
	netlab.MustPing(t, n.Internet, f.Of(n.List(t)[0]))
	n.DoctorSilent(t)
}

// iptables cannot use a chain FORWARD with another priority.
func TestRefusedTable(t *testing.T) {
	n := node.Prepare(t, node.DualPodPool, node.ChildPool6)
	n.AddUplink6(t)
	netlab.Run(t, "nft", "flush ruleset")
	for _, f := range netlab.Families {
		netlab.Run(t, "nft", "table "+f.Pick("ip", "ip6")+" filter { chain FORWARD { type filter hook forward priority 10; ct state invalid drop; }; }")
	}
	n.Start(t)
	pod, child := netlab.New(t), n.Boot(t, n.Add(t, "child", netlab.New(t), "eth0"), "1")
	n.AddPod(t, "pod", pod)
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		netlab.MustPing(t, pod, f.Internet)
		netlab.MustPing(t, child.Namespace, f.Internet)
		netlab.MustNotConnect(t, child.Namespace, netlab.ServeTCP(t, nil, netlab.At(f.Host, 7000)))
		n.DoctorNames(t, f.Say("iptables cannot write table filter"), "nft list chains")
		netlab.Run(t, "nft", "delete table "+f.Pick("ip", "ip6")+" filter")
	})
	n.AwaitRepair(t)
	n.DoctorSilent(t)
}
