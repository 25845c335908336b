package datapath

import (
	"math"
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

// Priorities of the guard's chains (linux/netfilter_ipv4.h).
const (
	beforeDNAT    = -140
	afterDNAT     = -99
	beforePolicy  = judgePriority - 1 // a refused packet must not become an allowed flow
	beforeSNAT    = 99
	afterSecurity = 160               // iptables-nft has that table at 150
	lastOfAll     = math.MaxInt32 - 1 // only conntrack follows
)

// Refusals say why a chain of the guard drops a packet.
var Refusals = map[string]string{
	"metadata":        "the metadata service is closed to child kernels, and to pods with hostAccess: deny",
	"release":         "its network has hostAccess: deny",
	"unpublished":     "other machines and networks reach a pod only by published ports (see the keys routedFrom and publishPorts)",
	"no-route":        "the host has no IPv6 route to this address",
	scanShareChain:    "the host is looking for too many addresses of this network that no machine has (see mknetd doctor)",
	"checked-input":   "mknet's rules in iptables are missing",
	"checked-forward": "mknet's rules in iptables are missing",
}

type rule = []nft.Expression

func fromGroup(value, mask uint32) rule { return nft.Bits(nft.Meta(expr.MetaKeyIIFGROUP), value, mask) }

func toGroup(value, mask uint32) rule { return nft.Bits(nft.Meta(expr.MetaKeyOIFGROUP), value, mask) }

func fromWith(bit uint32) rule { return fromGroup(endpoint.AnyGroup|bit, endpoint.AnyGroupMask|bit) }

// Parts of rules, and join, which makes a rule of them.
var (
	join = slices.Concat[rule]

	accept, refuse = rule{nft.Accept}, rule{&expr.Counter{}, nft.Drop}

	unestablished = nft.Bits(&expr.Ct{Key: expr.CtKeySTATE, Register: nft.Register}, 0, expr.CtStateBitESTABLISHED)

	newFlow = nft.Bits(&expr.Ct{Key: expr.CtKeySTATE, Register: nft.Register}, 0, expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED)
	dnat    = nft.Bits(&expr.Ct{Key: expr.CtKeySTATUS, Register: nft.Register}, 1<<5, 1<<5) // IPS_DST_NAT
	port53  = nft.Header(unix.NFT_PAYLOAD_TRANSPORT_HEADER, 2, []byte{0, 53})
	// Only iptables knows the resolvers.
	leaveDNS = []rule{join(nft.Protocol(unix.IPPROTO_UDP), port53, accept), join(nft.Protocol(unix.IPPROTO_TCP), port53, accept)}

	reset = rule{&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}}

	multicastFrame = rule{nft.Meta(expr.MetaKeyPKTTYPE), nft.Equal([]byte{unix.PACKET_MULTICAST})}

	// release undoes hold in bpf/guard.h.
	release = nft.SetMeta(expr.MetaKeyPKTTYPE, []byte{unix.PACKET_HOST})
)

func portUnreachable(f endpoint.Family) rule {
	codes := map[endpoint.Family]uint8{endpoint.IPv4: 3, endpoint.IPv6: 4}
	return rule{&expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: codes[f]}}
}

// clearChain marks packets for the programs on the links.
const clearChain = "clear"

// addTo adds the guard's chains to our table.
// record writes the flow record of a refused packet; served is the match of bpf/ports.h.
func (g *Guard) addTo(record, served rule, t nft.Table) nft.Table {
	if g == nil {
		return t
	}
	unchecked := func(bit uint32) rule { return join(newFlow, nft.MarkHas(bit, 0), refuse) }
	// An administrator's rules in mangle POSTROUTING compare and replace the whole mark. So
	// our bits leave it after FORWARD, and those for NAT return for table nat only.
	masqueraded := fromGroup(endpoint.PodGroup, endpoint.KindMask|endpoint.GroupNoMasq)
	unmark := join(nft.MarkHas(bpf.MarkMasqueradeMask, bpf.MarkMasquerade), masqueraded, nft.ClearMark(bpf.MarkMasqueradeMask))
	f := t.Family
	t.Set = slices.DeleteFunc(append([]netip.Addr{}, g.Metadata...), func(a netip.Addr) bool { return endpoint.FamilyOf(a) != f })
	// If the table is deleted, its chains stop one by one, the oldest first
	// (nf_tables_commit). So the two that let packets pass come before all that drop.
	t.Chains = slices.Concat([]nft.Chain{
		{Name: "release", Hook: nft.Prerouting, Priority: afterDNAT, Rules: releaseRules(f, record)},
		{Name: clearChain, Hook: nft.Postrouting, Priority: lastOfAll, Rules: []rule{
			join(toGroup(endpoint.AnyGroup, endpoint.AnyGroupMask), nft.SetMark(bpf.MarkCleared)),
			unmark,
		}},
		{Name: "metadata", Hook: nft.Prerouting, Priority: beforeDNAT, Rules: metadataRules(f, record)},
		{Name: "unpublished", Hook: nft.Forward, Priority: beforePolicy, Rules: g.unpublishedRules(f)},
		{Name: "checked-input", Hook: nft.Input, Priority: afterSecurity, Rules: []rule{
			join(fromWith(endpoint.GroupHostDeny), unchecked(bpf.MarkSenderChecked)),
		}},
		{Name: "checked-forward", Hook: nft.Forward, Priority: afterSecurity, Rules: []rule{
			join(fromGroup(endpoint.ChildGroup, endpoint.KindMask), unchecked(bpf.MarkSenderChecked)),
			join(toGroup(endpoint.ChildGroup, endpoint.KindMask), unchecked(bpf.MarkReceiverChecked)),
			join(unestablished, fromGroup(endpoint.ChildGroup, endpoint.KindMask), nft.ClearMark(bpf.MarkSenderChecked)),
			unmark,
		}},
		{Name: "before-nat", Hook: nft.Postrouting, Priority: beforeSNAT, Rules: []rule{
			join(unestablished, masqueraded, nft.Not(toGroup(endpoint.AnyGroup, endpoint.AnyGroupMask)), nft.ChangeMark(bpf.MarkMasqueradeMask, bpf.MarkMasquerade)),
			join(unestablished, fromWith(0), served, nft.AddMark(bpf.MarkPortServed)),
		}},
	}, t.Chains)
	if f == endpoint.IPv6 {
		return withIPv6Chains(t)
	}
	return t
}

// metadataRules reject, so that programs that look for a cloud need not wait for a timeout.
// The kernel sends no error about a held packet.
func metadataRules(f endpoint.Family, record rule) []rule {
	closed := join(nft.InSet(nft.DestinationIn(f)), record, release, rule{&expr.Counter{}})
	rejects := []rule{join(closed, portUnreachable(f))}
	if f == endpoint.IPv6 {
		rejects = slices.Insert(rejects, 0, join(nft.Protocol(unix.IPPROTO_TCP), closed, reset))
	}
	return slices.Concat(
		[]rule{join(nft.Not(fromWith(endpoint.GroupNoMetadata)), accept), join(nft.Not(newFlow), accept)},
		leaveDNS,
		rejects)
}

// releaseRules release held packets, and close the host in the same chain. The kernel runs
// a chain as a whole, but a flush may come between this one and INPUT.
func releaseRules(f endpoint.Family, record rule) []rule {
	echoRequest, multicast := byte(8), "224.0.0.0/3"
	if f == endpoint.IPv6 {
		echoRequest, multicast = 128, "ff00::/8"
	}
	held := join(multicastFrame, nft.Not(nft.InPrefix(nft.DestinationIn(f), netip.MustParsePrefix(multicast))))
	return slices.Concat(
		[]rule{
			join(nft.Not(fromWith(0)), accept),
			join(held, release),
			join(nft.Not(newFlow), accept),
			join(dnat, accept), // perhaps from port 53
			join(nft.Protocol(nft.ICMP(f)), nft.Header(unix.NFT_PAYLOAD_TRANSPORT_HEADER, 0, []byte{echoRequest}), accept),
		},
		leaveDNS,
		[]rule{join(fromWith(endpoint.GroupHostDeny), nft.ToLocal, record, refuse)})
}

// unpublishedRules close masqueraded pods to all but the host and its endpoints.
func (g *Guard) unpublishedRules(f endpoint.Family) []rule {
	rules := []rule{
		join(nft.Not(newFlow), accept),
		join(nft.Not(toGroup(endpoint.PodGroup, endpoint.KindMask|endpoint.GroupNoMasq)), accept),
		join(fromWith(0), accept),
		join(dnat, toGroup(0, endpoint.GroupUnpublished), accept),
		join(dnat, refuse),
	}
	for _, p := range g.RoutedFrom {
		if endpoint.FamilyOf(p.Addr()) == f {
			rules = append(rules, join(nft.InPrefix(nft.SourceIn(f), p), accept))
		}
	}
	first := nft.Not(nft.Bits(&expr.Ct{Key: expr.CtKeySTATE, Register: nft.Register}, 0, expr.CtStateBitNEW))
	return append(rules, join(first, nft.NoteSource(f)), refuse) // doctor names the sources
}
