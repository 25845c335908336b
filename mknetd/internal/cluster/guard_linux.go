package cluster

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
	// guardTable is the table of nf_tables that protects the tunnel.
	guardTable = "mknet-nodes"
	// guardMark is a bit of the packet mark, which a packet keeps when the kernel adds or
	// removes the VXLAN header. On the way in it means "not from a node", on the way out
	// "wrapped by the kernel". Users cannot set marks.
	guardMark = bpf.MarkTunnel
	// Priorities of chains (linux/netfilter_ipv4.h).
	beforeDefrag, afterDNAT, afterNAT = -450, -90, 200
)

// guard lets only the kernels of nodes put packets into the tunnel. Otherwise pods, users of
// this host and other machines could send packets to pods with any source address, because
// VXLAN does not check the sender.
//
// Other VXLAN networks may use the same port. Their ID alone does not make a packet
// harmless: with UDP_SEGMENT one packet holds many datagrams, and rules see only the first.
func guard(self machine, local netip.Addr, port int, peers []machine, e encryption) error {
	t := nft.Table{Name: guardTable, Set: make([]netip.Addr, 0, len(peers))}
	for _, p := range peers {
		t.Set = append(t.Set, p.Addr)
	}
	var (
		rule     = slices.Concat[[]nft.Expression]
		drop     = []nft.Expression{nft.Drop}
		vxlan    = rule(nft.Protocol(unix.IPPROTO_UDP), nft.Header(unix.NFT_PAYLOAD_TRANSPORT_HEADER, 2, binary.BigEndian.AppendUint16(nil, uint16(port))))
		ourID    = nft.Header(unix.NFT_PAYLOAD_TRANSPORT_HEADER, 12, []byte{0, 0, vxlanID})
		marked   = nft.MarkHas(guardMark, guardMark)
		unmarked = nft.MarkHas(guardMark, 0)
		fromNode = nft.InSet(nft.Source)
		toNode   = nft.InSet(nft.Destination)
	)
	if local.IsValid() { // the guards of other nodes know only this address of ours
		fromNode = rule(fromNode, nft.Header(unix.NFT_PAYLOAD_NETWORK_HEADER, nft.Destination, local.AsSlice()))
	}
	if e.Required {
		fromNode = nft.FromDevice(wireDevice)
	}
	// These two see the packets inside the tunnel, so each family needs them.
	unwrapped := nft.Chain{Name: "unwrapped", Hook: nft.Prerouting, Priority: beforeDefrag, Rules: [][]nft.Expression{
		rule(marked, nft.FromDevice(Device), drop),
	}}
	// A wrapped packet still belongs to the socket of its user.
	wrapping := nft.Chain{Name: "wrapping", Hook: unix.NF_INET_POST_ROUTING, Priority: afterNAT, Rules: [][]nft.Expression{
		rule(nft.FromUser, nft.ToKind("vxlan"), nft.AddMark(guardMark)),
		rule(nft.FromUser, nft.ToKind("bridge"), nft.Mark(0), nft.AddMark(guardMark)), // it may have a VXLAN port
	}}
	t.Chains = []nft.Chain{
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
	if e.Required { // whatever the forwarding entries say
		t.Chains = append(t.Chains, nft.Chain{Name: "clear-out", Hook: nft.Postrouting, Priority: afterNAT, Rules: [][]nft.Expression{
			rule(vxlan, ourID, nft.Not(nft.ToDevice(wireDevice)), drop),
		}})
	}
	tables := []nft.Table{t}
	if self.IPv6.Range.IsValid() {
		tables = append(tables, nft.Table{Family: endpoint.IPv6, Name: guardTable, Chains: []nft.Chain{unwrapped, wrapping}})
	}
	for i, own := range self.ranges() {
		t := onlyByTunnel(tables[i], own, peers)
		if e.Port != 0 && own.Addr().Is4() {
			admitWireGuard(t.Chains, vxlan)
		}
		c, err := t.Make()
		if err == nil {
			err = c.Close()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// admitWireGuard lets VXLAN packets pass the chains on the WireGuard device, where they have
// addresses of the pod ranges. WireGuard has checked their sender.
func admitWireGuard(chains []nft.Chain, vxlan []nft.Expression) {
	for i, c := range chains {
		var first []nft.Expression
		switch {
		case c.Hook == nft.Prerouting || c.Hook == nft.Input:
			first = append(nft.FromDevice(wireDevice), nft.Accept)
		case c.Hook == nft.Postrouting:
			first = slices.Concat(nft.ToDevice(wireDevice), vxlan, []nft.Expression{nft.Accept})
		case c.Name == "output": // any user may bind a socket to the device
			first = slices.Concat(nft.ToDevice(wireDevice), nft.FromUser, nft.MarkHas(guardMark, 0), []nft.Expression{nft.Drop})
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
func onlyByTunnel(t nft.Table, own netip.Prefix, peers []machine) nft.Table {
	f := endpoint.FamilyOf(own.Addr())
	for _, p := range peers {
		t.Prefixes = append(t.Prefixes, slices.DeleteFunc(p.ranges(), func(r netip.Prefix) bool { return endpoint.FamilyOf(r.Addr()) != f })...)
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

// removeGuard removes a table of guard, if it exists.
func removeGuard(f endpoint.Family) error {
	_, err := nft.Table{Family: f, Name: guardTable}.Remove()
	return err
}
