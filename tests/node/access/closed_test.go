package access

import (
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

// Not one forbidden datagram arrives, whatever is flushed, and whether mknetd runs or not.
func TestClosedStaysClosed(t *testing.T) { netlab.EachFamily(t, closedStaysClosed) }

func closedStaysClosed(t *testing.T, f netlab.Family) {
	const metadata = "203.0.113.80"
	n := node.NewIn(t, f, "metadataAddresses: ['"+metadata+"']", "routedFrom: []")
	f.Run(t, n.Internet, "ip", "addr", "add", metadata, "dev", "lo")
	f.Run(t, n.Internet, "ip", "route", "add", "10.91.0.0/24", "via", netlab.HostAddr)
	child, sibling := n.Boot(t, n.Add(t, "child", netlab.New(t), "eth0"), "1"), n.Boot(t, n.Add(t, "sibling", netlab.New(t), "eth0"), "1")
	var guests []*node.Workload
	var toGuests []string
	var receivers []*net.UDPConn
	for _, kind := range node.Kinds() {
		if kind != "veth" && kind != "multikernel" {
			w := n.BootWorkload(t, kind, kind, nil)
			guests, toGuests = append(guests, w), append(toGuests, f.Of(w.Endpoint))
			receivers = append(receivers, udpSocket(t, w.Namespace, f.Pick(w.Endpoint.GuestView().Address.Addr().String(), "[::]")+":7000")) // not for its own broadcasts
		}
	}
	plain, strict, policed := netlab.New(t), netlab.New(t), netlab.New(t)
	toPlain, toPoliced := f.Of(n.AddPod(t, "plain", plain)), f.Of(n.AddPod(t, "policed", policed))
	n.AddPod(t, "strict", strict, map[string]any{"hostAccess": "deny"})
	n.ApplyPolicy(t, node.Document("SecurityGroup", "none", "{egressDefault: deny}")+node.Document("Attachment", "none", "{securityGroupRefs: [{name: none}], endpoints: [{name: policed}]}"))
	toSibling, transit := f.Of(sibling.Endpoint), child.Endpoint.TransitHost
	ofHost := []string{netlab.HostAddr, transit.String(), transit.Next().Next().String(), "198.51.100.255", "255.255.255.255", "224.0.0.1", metadata}
	if f == netlab.IPv6 { // a sender would hear its own multicast
		ofHost = []string{f.Host, child.Endpoint.HostAddress6().String(), metadata}
	}

	for _, ns := range []*netlab.Namespace{nil, n.Internet, sibling.Namespace, plain, policed} {
		receivers = append(receivers, udpSocket(t, ns, f.Say("0.0.0.0:7000")))
	}
	var senders sync.WaitGroup
	var done atomic.Bool
	defer senders.Wait()
	defer done.Store(true)
	var sends []func()
	type way struct {
		name string
		ns   *netlab.Namespace
		to   []string
	}
	ways := []way{
		{"child", child.Namespace, slices.Concat([]string{toSibling, toPlain}, toGuests, ofHost)},
		{"pod with hostAccess deny", strict, ofHost},
		{"pod with policy", policed, []string{netlab.InternetAddr, toPlain}},
		{"plain pod", plain, append([]string{toSibling, toPoliced}, toGuests...)},
		{"another machine", n.Internet, append([]string{toSibling, toPlain, toPoliced}, toGuests...)},
		{"host", nil, []string{toPoliced}},
	}
	for i, w := range guests {
		ways = append(ways, way{w.Endpoint.ContainerID, w.Namespace, slices.Concat([]string{toSibling, toPlain}, toGuests[:i], toGuests[i+1:], ofHost)})
	}
	for _, from := range ways {
		c := udpSocket(t, from.ns, f.Say("0.0.0.0:0"))
		for _, to := range from.to {
			target := netip.AddrPortFrom(netip.MustParseAddr(f.Say(to)), 7000)
			sends = append(sends, func() { _, _ = c.WriteToUDPAddrPort([]byte(from.name+" to "+to), target) })
		}
	}
	sendAll := func() {
		for _, send := range sends {
			send()
		}
	}
	senders.Go(func() {
		for ; !done.Load(); time.Sleep(2 * time.Millisecond) {
			sendAll()
		}
	})
	noneArrived := func(when string) {
		t.Helper()
		sendAll()
		netlab.MustPing(t, child.Namespace, child.Endpoint.Gateway.String()) // behind the datagrams in the pump
		for _, r := range receivers {
			text := make([]byte, 100)
			_ = r.SetReadDeadline(time.Now().Add(10 * time.Millisecond))
			if size, err := r.Read(text); err == nil {
				t.Fatalf("%s: a datagram has arrived: %s", when, text[:size])
			}
		}
	}
	repaired := func(when string) {
		t.Helper()
		n.AwaitRepair(t)
		n.DoctorSilent(t)
		netlab.MustPing(t, child.Namespace, f.Internet)
		for _, w := range guests {
			netlab.MustPing(t, w.Namespace, f.Internet)
		}
		netlab.MustPing(t, strict, f.Internet)
		noneArrived(when + ", repaired")
	}
	repaired("no flush")
	flushes := []string{"iptables -t raw -F", "iptables -t security -F MKNET-NEW", "iptables -t security -F MKNET-TO", "iptables -t security -F", "iptables -F", "nft flush ruleset"}
	for _, flush := range []string{strings.Join(flushes[:5], ";"), "nft delete table ip mknet", "nft flush ruleset"} {
		f.Run(t, nil, "sh", "-ec", flush)
		repaired(flush)
	}
	n.Kill(t)
	for _, flush := range flushes {
		f.Run(t, nil, "sh", "-ec", flush)
		noneArrived(flush + " while mknetd is down")
	}
	onHost, inPod := netlab.ServeTCP(t, nil, netlab.At(f.Host, 7000)), netlab.ServeTCP(t, plain, netlab.At(toPlain, 7000))
	netlab.MustConnect(t, plain, onHost)
	netlab.MustConnect(t, nil, inPod)
	for from, to := range map[*netlab.Namespace]string{child.Namespace: onHost, policed: onHost, n.Internet: inPod} {
		netlab.MustNotConnect(t, from, to)
	}
	n.Start(t)
	repaired("a restart")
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
	n := node.Prepare(t, node.PodPools)
	netlab.Run(t, "nft", "flush ruleset; table ip filter { chain FORWARD { type filter hook forward priority 10; ct state invalid drop; }; }")
	n.Start(t)
	pod, child := netlab.New(t), n.Boot(t, n.Add(t, "child", netlab.New(t), "eth0"), "1")
	n.AddPod(t, "pod", pod)
	netlab.MustPing(t, pod, netlab.InternetAddr)
	netlab.MustPing(t, child.Namespace, netlab.InternetAddr)
	netlab.MustNotConnect(t, child.Namespace, netlab.ServeTCP(t, nil, netlab.HostAddr+":7000"))
	n.DoctorNames(t, "cannot write table filter", "nft list chains")
	netlab.Run(t, "nft", "delete table ip filter")
	n.AwaitRepair(t)
	n.DoctorSilent(t)
}

func TestDoctorNamesADeny(t *testing.T) {
	n := node.NewDual(t, "auditInterval: 10h")
	ns := netlab.New(t)
	ep := n.AddPod(t, "web", ns)
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) { doctorNamesADeny(t, f, n, ns, f.Of(ep)) })
}

func doctorNamesADeny(t *testing.T, f netlab.Family, n *node.Node, ns *netlab.Namespace, addr string) {
	server := netlab.ServeTCP(t, n.Internet, netlab.At(f.Internet, 80))
	// The counters say that these rules have refused packets, but those were of others.
	f.Run(t, nil, "sh", "-ec", `iptables -N DOCKER-USER; iptables -A FORWARD -j DOCKER-USER
		for match in "-s 192.0.2.1" "-i docker0" "-m conntrack --ctstate INVALID"; do iptables -A DOCKER-USER $match -c 5 500 -j DROP; done`)
	defer f.Run(t, nil, "sh", "-ec", "iptables -D FORWARD -j DOCKER-USER; iptables -F DOCKER-USER; iptables -X DOCKER-USER")
	for _, match := range []string{"-s " + addr + f.Pick("/32", "/128"), "-o " + netlab.UplinkName} {
		f.Run(t, nil, "sh", "-ec", "iptables -A DOCKER-USER "+match+" -j REJECT")
		netlab.Eventually(t, node.Patience, func() error {
			_, err := netlab.Try("sh", "-ec", f.Say("iptables -S FORWARD 1 | grep DOCKER-USER"))
			return err
		})
		netlab.MustNotConnect(t, ns, server)
		n.DoctorNames(t, "applies to web", "-A DOCKER-USER "+match)
		f.Run(t, nil, "sh", "-ec", "iptables -D DOCKER-USER "+match+" -j REJECT")
		netlab.MustConnect(t, ns, server)
		n.AwaitRepair(t)
		n.DoctorSilent(t)
	}
}
