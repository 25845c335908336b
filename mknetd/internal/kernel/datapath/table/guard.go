package table

import (
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

// These rules are one half of the guard. bpf/guard.h has the other, on the links.

var (
	// Only iptables knows the resolvers.
	leaveDNS = []rule{join(udp, port53, accept), join(tcp, port53, accept)}

	multicastFrame = rule{nft.Meta(expr.MetaKeyPKTTYPE), nft.Equal([]byte{unix.PACKET_MULTICAST})}

	// unhold undoes hold in bpf/guard.h.
	unhold = nft.SetMeta(expr.MetaKeyPKTTYPE, []byte{unix.PACKET_HOST})

	// An administrator's rules in mangle POSTROUTING compare and replace the whole mark. So
	// our bits leave it after FORWARD, and those for NAT return for table nat only.
	masqueraded = fromGroup(endpoint.PodGroup, endpoint.KindMask|endpoint.GroupNoMasq)
	unmark      = join(nft.MarkHas(bpf.MarkMasqueradeMask, bpf.MarkMasquerade), masqueraded, nft.ClearMark(bpf.MarkMasqueradeMask))
)

// markCleared tells the programs on the links that the host stack has judged a packet.
func markCleared() []rule { return []rule{join(toEndpoint, nft.SetMark(bpf.MarkCleared)), unmark} }

// unchecked drops a new flow without this proof from iptables.
func unchecked(bit uint32) rule { return join(newFlow, nft.MarkHas(bit, 0), refuse) }

func (p plan) checkedInput() []rule {
	return append(p.passQueries(), join(fromWith(endpoint.GroupHostDeny), unchecked(bpf.MarkSenderChecked)))
}

func checkedForward() []rule {
	return []rule{
		join(fromChild, unchecked(bpf.MarkSenderChecked)),
		join(toGroup(endpoint.ChildGroup, endpoint.KindMask), unchecked(bpf.MarkReceiverChecked)),
		join(unestablished, fromChild, nft.ClearMark(bpf.MarkSenderChecked)),
		unmark,
	}
}

func (p plan) beforeNAT() []rule {
	return []rule{
		join(unestablished, masqueraded, nft.Not(toEndpoint), nft.ChangeMark(bpf.MarkMasqueradeMask, bpf.MarkMasquerade)),
		join(unestablished, fromEndpoint, ask(p.PortServed), nft.AddMark(bpf.MarkPortServed)),
	}
}

// metadata rejects, so that programs that look for a cloud need not wait for a timeout.
// The kernel sends no error about a held packet. Refused writes the flow record.
func (p plan) metadata() []rule {
	to := nft.DestinationIn(p.family)
	matches := []rule{nft.InSet(to)}
	for _, prefix := range p.NAT64 {
		if mask := p.NAT64.Mask(prefix.Addr()); mask != nil && p.family == endpoint.IPv6 {
			matches = append(matches, join(nft.InPrefix(to, prefix), nft.MaskedInSet(to, mask)))
		}
	}
	rules := append([]rule{join(nft.Not(fromWith(endpoint.GroupNoMetadata)), accept), join(nft.Not(newFlow), accept)}, leaveDNS...)
	for _, match := range matches {
		closed := join(match, ask(p.Refused), unhold, count)
		rules = slices.Concat(rules, when(p.family == endpoint.IPv6, join(tcp, closed, reset)), []rule{join(closed, portUnreachable(p.family))})
	}
	return rules
}

// release releases held packets, and closes the host in the same chain. The kernel runs
// a chain as a whole, but a flush may come between this one and INPUT.
func (p plan) release() []rule {
	echoRequest, multicast := byte(8), "224.0.0.0/3"
	if p.family == endpoint.IPv6 {
		echoRequest, multicast = 128, "ff00::/8"
	}
	held := join(multicastFrame, nft.Not(nft.InPrefix(nft.DestinationIn(p.family), netip.MustParsePrefix(multicast))))
	return slices.Concat(
		[]rule{
			join(nft.Not(fromEndpoint), accept),
			join(held, unhold),
			join(nft.Not(newFlow), accept),
			join(dnat, accept), // perhaps from port 53
			join(nft.Protocol(nft.ICMP(p.family)), transport(0, echoRequest), accept),
		},
		leaveDNS,
		p.admitToProxy(),
		p.closeHost())
}

// admitToProxy lets the relay's connections to the host's own proxy pass hostAccess. The mark tells iptables.
func (p plan) admitToProxy() []rule {
	if !p.Proxy {
		return nil
	}
	mark := nft.ChangeMark(bpf.MarkToProxyMask, bpf.MarkToProxy)
	return []rule{join(fromWith(endpoint.GroupHostDeny), tcp, nft.ToLocal, ask(p.RelayedToProxy), mark, accept)}
}

// closeHost refuses as the endpoint's egressDefault says. It does not go to the chain "denied",
// because trace tells the cause by the chain.
func (p plan) closeHost() []rule {
	toHost := join(fromWith(endpoint.GroupHostDeny), nft.ToLocal)
	rules := []rule{join(toHost, ask(p.Refused), count)}
	for _, refusal := range p.denied() {
		rules = append(rules, join(toHost, refusal))
	}
	return rules
}

// unpublished closes masqueraded pods to all but the host and its endpoints. An endpoint of another
// network counts as another machine, see bpf/isolation.h.
func (p plan) unpublished() []rule {
	rules := []rule{join(nft.Not(newFlow), accept)}
	if p.family == endpoint.IPv4 {
		// DNAT comes before the kernel refuses 127.0.0.1 from a neighbour. IPv6 refuses ::1 at once.
		rules = append(rules, join(dnat, toEndpoint, sentToLoopback(), refuse))
	}
	rules = append(rules,
		join(nft.Not(toGroup(endpoint.PodGroup, endpoint.KindMask|endpoint.GroupNoMasq)), accept),
		join(fromEndpoint, ask(p.MayEnter), accept),
		join(dnat, toGroup(0, endpoint.GroupUnpublished), accept),
		join(dnat, refuse))
	for _, from := range p.RoutedFrom {
		rules = append(rules, join(nft.InPrefix(nft.SourceIn(p.family), from), accept))
	}
	rules = append(rules, join(fromEndpoint, goTo(isolatedChain)))
	first := nft.Not(inNoState(expr.CtStateBitNEW))
	return append(rules, join(first, nft.NoteSource(p.family)), refuse) // doctor names the sources
}

// isolated records the flow, and refuses it as the sender's egressDefault says.
func (p plan) isolated() []rule {
	return append([]rule{join(ask(p.Refused), count)}, p.denied()...)
}
