package tunnel

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

const (
	// GuardTable is the table of nf_tables that protects the tunnel.
	GuardTable = "mknet-nodes"
	// guardMark is a bit of the packet mark, which a packet keeps when the kernel adds or
	// removes the VXLAN header. On the way in it means "not from a node", on the way out
	// "wrapped by the kernel". Users cannot set marks.
	guardMark = bpf.MarkTunnel
	// Priorities of chains (linux/netfilter_ipv4.h).
	beforeDefrag = -450
	afterDNAT    = -90
	afterNAT     = 200
)

// planGuard lets only the kernels of nodes put packets into the tunnel. Otherwise pods, users of
// this host and other machines could send packets to pods with any source address, because
// VXLAN does not check the sender.
//
// Other VXLAN networks may use the same port. Their ID alone does not make a packet
// harmless: with UDP_SEGMENT one packet holds many datagrams, and rules see only the first.
func planGuard(t Topology) []nft.Table {
	table := nft.Table{Name: GuardTable, Set: make([]netip.Addr, 0, len(t.Others))}
	for _, p := range t.Others {
		table.Set = append(table.Set, p.Addr)
	}
	var (
		rule     = slices.Concat[[]nft.Expression]
		drop     = []nft.Expression{nft.Drop}
		port     = binary.BigEndian.AppendUint16(nil, uint16(t.Port))
		vxlan    = rule(nft.Protocol(unix.IPPROTO_UDP), nft.Header(unix.NFT_PAYLOAD_TRANSPORT_HEADER, 2, port))
		ourID    = nft.Header(unix.NFT_PAYLOAD_TRANSPORT_HEADER, 12, []byte{0, 0, VNI})
		marked   = nft.MarkHas(guardMark, guardMark)
		unmarked = nft.MarkHas(guardMark, 0)
		fromNode = nft.InSet(nft.Source)
		toNode   = nft.InSet(nft.Destination)
	)
	if local := t.Underlay.Local; local.IsValid() { // the guards of other nodes know only this address of ours
		fromNode = rule(fromNode, nft.Header(unix.NFT_PAYLOAD_NETWORK_HEADER, nft.Destination, local.AsSlice()))
	}
	if t.Encryption.Required {
		fromNode = nft.FromDevice(WireGuardDevice)
	}
	// These two see the packets inside the tunnel, so each family needs them.
	unwrapped := nft.Chain{Name: "unwrapped", Hook: nft.Prerouting, Priority: beforeDefrag, Rules: [][]nft.Expression{
		rule(marked, nft.FromDevice(Device), drop),
	}}
	// A wrapped packet still belongs to the socket of its user.
	wrapping := nft.Chain{Name: "wrapping", Hook: nft.Postrouting, Priority: afterNAT, Rules: [][]nft.Expression{
		rule(nft.FromUser, nft.ToKind("vxlan"), nft.AddMark(guardMark)),
		rule(nft.FromUser, nft.ToKind("bridge"), nft.Mark(0), nft.AddMark(guardMark)), // it may have a VXLAN port
	}}
	table.Chains = []nft.Chain{
		{Name: "input", Hook: nft.Input, Rules: [][]nft.Expression{
			rule(vxlan, nft.AddMark(guardMark)),
			rule(vxlan, fromNode, nft.ClearMark(guardMark)),
			rule(vxlan, ourID, marked, drop),
		}},
		unwrapped,
		// Packets of pods get the node's address later.
		{Name: "forward", Hook: nft.Forward, Rules: [][]nft.Expression{rule(vxlan, toNode, drop)}},
		wrapping,
		{Name: "output", Hook: nft.Output, Rules: [][]nft.Expression{
			rule(vxlan, nft.FromUser, unmarked, toNode, drop),
			rule(vxlan, nft.FromUser, unmarked, ourID, drop),
			rule(vxlan, nft.ClearMark(guardMark)),
		}},
	}
	if t.Encryption.Required { // whatever the forwarding entries say
		inClear := nft.Chain{Name: "clear-out", Hook: nft.Postrouting, Priority: afterNAT, Rules: [][]nft.Expression{
			rule(vxlan, ourID, nft.Not(nft.ToDevice(WireGuardDevice)), drop),
		}}
		table.Chains = append(table.Chains, inClear)
	}
	tables := []nft.Table{table}
	if t.Self.IPv6.Range.IsValid() {
		inner := []nft.Chain{unwrapped, wrapping}
		tables = append(tables, nft.Table{Family: endpoint.IPv6, Name: GuardTable, Chains: inner})
	}
	for i, own := range t.Self.Ranges() {
		tables[i] = onlyByTunnel(tables[i], own, t.Others)
	}
	if t.Encryption.Port != 0 {
		admitWireGuard(tables[0].Chains, vxlan)
	}
	return tables
}

// admitWireGuard lets VXLAN packets pass the chains on the WireGuard device, where they have
// addresses of the pod ranges. WireGuard has checked their sender.
func admitWireGuard(chains []nft.Chain, vxlan []nft.Expression) {
	for i, c := range chains {
		var first []nft.Expression
		switch {
		case c.Hook == nft.Prerouting || c.Hook == nft.Input:
			first = append(nft.FromDevice(WireGuardDevice), nft.Accept)
		case c.Hook == nft.Postrouting:
			first = slices.Concat(nft.ToDevice(WireGuardDevice), vxlan, []nft.Expression{nft.Accept})
		case c.Name == "output": // any user may bind a socket to the device
			unmarked := nft.MarkHas(guardMark, 0)
			first = slices.Concat(nft.ToDevice(WireGuardDevice), nft.FromUser, unmarked, []nft.Expression{nft.Drop})
		default:
			continue
		}
		chains[i].Rules = append([][]nft.Expression{first}, c.Rules...)
	}
}

// onlyByTunnel adds the chains that tie the peers' pod ranges to the tunnel. Policies know a pod by
// its address, and outside the tunnel any machine can use that. own is this node's range in the
// table's family.
//
// The host itself still takes bare packets of such pods: they have no other way to a node's address.
func onlyByTunnel(t nft.Table, own netip.Prefix, peers []Node) nft.Table {
	f := endpoint.FamilyOf(own.Addr())
	for _, p := range peers {
		for _, r := range p.Ranges() {
			if endpoint.FamilyOf(r.Addr()) == f {
				t.Prefixes = append(t.Prefixes, r)
			}
		}
	}
	var (
		rule     = slices.Concat[[]nft.Expression]
		drop     = []nft.Expression{nft.Drop}
		bare     = nft.Not(nft.FromDevice(Device))
		toOwn    = nft.InPrefix(nft.DestinationIn(f), own)
		toOthers = t.InPrefixes(nft.DestinationIn(f))

		// A forged packet must not join the fragments of a true one, or change its conntrack entry.
		early = nft.Chain{Name: "bare-to-pod", Hook: nft.Prerouting, Priority: beforeDefrag}
		late  = nft.Chain{Name: "bare-to-service", Hook: nft.Prerouting, Priority: afterDNAT}
		// IPVS takes a packet as one for the host, and sends it to the pod through OUTPUT.
		taken  = nft.Chain{Name: "bare-to-host", Hook: nft.Input}
		resent = nft.Chain{Name: "bare-by-ipvs", Hook: nft.Output, Priority: beforeDefrag}
		// Without its route, a packet would go to the default gateway.
		leaving = nft.Chain{Name: "bare-out", Hook: nft.Postrouting, Priority: afterNAT}
	)
	for _, from := range t.InPrefixes(nft.SourceIn(f)) {
		early.Rules = append(early.Rules, rule(bare, toOwn, from, drop))
		for _, to := range append([][]nft.Expression{toOwn}, toOthers...) {
			late.Rules = append(late.Rules, rule(bare, from, to, drop))
		}
		taken.Rules = append(taken.Rules, rule(bare, from, nft.AddMark(guardMark)))
		resent.Rules = append(resent.Rules, rule(nft.MarkHas(guardMark, guardMark), from, drop))
	}
	for _, to := range toOthers {
		leaving.Rules = append(leaving.Rules, rule(nft.Not(nft.ToDevice(Device)), to, drop))
	}
	t.Chains = append(t.Chains, early, late, taken, resent, leaving)
	return t
}
