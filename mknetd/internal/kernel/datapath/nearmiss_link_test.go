package datapath

import (
	"fmt"
	"net/netip"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/policy"
	"mknet/tests/lab/edges"
)

// framed gives a frame the MAC addresses with which an endpoint sends.
func (l *domainLab) framed(i int, f frame) []byte {
	f.src = l.eps[i].PodMAC()
	f.dst = l.eps[i].Generation.HostMAC()
	return f.bytes()
}

// podGets returns a test for the verdict on a frame of endpoint 0.
func (l *domainLab) podGets(verdict uint32) func([]byte) bool {
	return func(data []byte) bool {
		got, err := l.d.names["from_container"].Run(&ebpf.RunOptions{Data: data, Context: skb{IfIndex: l.index[0]}})
		l.must(err)
		return got == verdict
	}
}

func nearSources(l *domainLab) {
	for _, i := range []int{0, nearChild} {
		wantExactAddress(l.t, fmt.Sprint("source in the mode ", l.eps[i].Mode), func(a netip.Addr) bool {
			return l.onLink(policy.Egress, i, between(a, l.onWire(nearPeer), protoUDP, udp(1, 2)), skb{}) != retDrop
		}, l.addressOf(i))
	}
	outwards := l.framed(0, between(l.addressOf(0), l.onWire(nearPeer), protoUDP, udp(1, 2)))
	wantExact(l.t, "source MAC", l.podGets(retNext), outwards, 6, 6)
	toPod := l.framed(0, between(l.addressOf(0), l.addressOf(1), protoUDP, udp(1, 2)))
	wantExact(l.t, "destination MAC", l.podGets(retRedirect), toPod, 0, 6)
}

func nearARP(l *domainLab) {
	question := arpPacket(1, l.eps[0].PodMAC(), l.addressOf(0), [6]byte{}, gatewayAddr)
	request := l.framed(0, frame{typ: unix.ETH_P_ARP, raw: question})
	wantExact(l.t, "source MAC", l.podGets(retRedirect), request, 6, 6)
	wantExact(l.t, "header and sender", l.podGets(retRedirect), request, 14, 18)
	copy(request[38:], l.addressOf(0).AsSlice())
	wantExact(l.t, "target of an announcement", l.podGets(retNext), request, 38, 4)
}

func nearDestinations(l *domainLab) {
	dropped := []string{"127.0.0.0-127.255.255.255"}
	if l.six {
		dropped = []string{"::-64:ff9a:x", "64:ff9c::-100:0:x", "fe80::-febf:x", "ff00::-ffff:x"}
	}
	edges.Check(l.t, func(a netip.Addr) bool {
		return l.onLink(policy.Egress, 0, between(l.addressOf(0), a, protoUDP, udp(1, 2)), skb{}) == retDrop
	}, dropped...)
}

func nearDiscovery(l *domainLab) {
	message := func(kind byte) []byte {
		peer := twin(nearPeer)
		return l.framed(0, between(l.addressOf(0), peer, protoICMP, icmp(kind, 0, 0, peer.AsSlice()...)))
	}
	staysOnLink := func(kind byte) bool { return !l.podGets(retNext)(message(kind)) }
	wantBytes(l.t, "the types of RFC 4861", staysOnLink, 133, 134, 135, 136, 137)
	wantExact(l.t, "source MAC of a solicitation", l.podGets(retRedirect), message(135), 6, 6)
	wantExact(l.t, "its source", l.podGets(retRedirect), message(135), 14+8+1, 15) // behind the byte with the scope
}

// A child may ping its gateway and ask for an address, whatever its policy says.
func nearGateway(l *domainLab) {
	l.own("{protocol: gre}")
	passes := func(to netip.Addr, proto uint8, payload []byte) bool {
		const ifindex, cb = 10, 12 // words of struct __sk_buff
		context := make([]uint32, cb+5)
		context[ifindex] = l.index[nearChild]
		context[cb+bpf.ProgramHopHOP_ADDRESS] = bpf.Address(l.eps[nearChild].Address)
		context[cb+bpf.ProgramHopHOP_ETHERNET] = 14
		data := between(l.addressOf(nearChild), to, proto, payload).bytes()
		got, err := l.d.names["first_hop"].Run(&ebpf.RunOptions{Data: data, Context: context})
		l.must(err)
		return got == retNext
	}
	gateway := gatewayAddr
	types := []byte{8}
	dhcp := udp(68, 67)
	if l.six {
		gateway = netip.MustParseAddr("fe80::1")
		types = []byte{128, 133, 135, 136, 143}
		dhcp = udp(546, 547)
	}
	pings := func(a netip.Addr) bool { return passes(a, protoICMP, icmp(types[0], 0, 0)) }
	wantExactAddress(l.t, "gateway", pings, gateway)
	wantBytes(l.t, "ICMP types", func(kind byte) bool { return passes(gateway, protoICMP, icmp(kind, 0, 0)) }, types...)
	wantExact(l.t, "port of DHCP", func(b []byte) bool { return passes(gateway, protoUDP, b) }, dhcp, 2, 2)
}
