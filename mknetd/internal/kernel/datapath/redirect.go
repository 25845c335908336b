package datapath

import (
	"encoding/binary"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

const (
	// ResolverPort gets the redirected DNS queries. Only root can bind it, and neither the C
	// library nor NFS takes a port below 600 for a client. Package firewall knows it too.
	ResolverPort = 553
	// ResolverMark is on redirected packets. The resolver's sockets drop all others.
	ResolverMark = bpf.MarkResolver

	// queryZone is the conntrack zone of redirected queries. NAT decides once for each entry,
	// so a client's old socket needs another entry when its policy gets or loses names.
	queryZone    = 0x6d6b
	querySeconds = 10 // lifetime of such an entry for UDP

	beforeRaw      = -310 // NOTRACK, as of NodeLocal DNSCache, skips a packet that has a zone
	beforeServices = -110 // the first DNAT wins
)

var (
	zone    = binary.NativeEndian.AppendUint16(nil, queryZone)
	inZone  = rule{&expr.Ct{Key: expr.CtKeyZONE, Register: nft.Register}, nft.Equal(zone)}
	setZone = rule{&expr.Immediate{Register: nft.Register, Data: zone}, &expr.Ct{Key: expr.CtKeyZONE, Register: nft.Register, SourceRegister: true}}

	resolverPort = binary.BigEndian.AppendUint16(nil, ResolverPort)
	toResolver   = join(inZone, nft.Header(unix.NFT_PAYLOAD_TRANSPORT_HEADER, 2, resolverPort))
)

// withRedirect adds the rules that send DNS queries to the resolver, if a policy has names.
func (d *Datapath) withRedirect(t nft.Table) nft.Table {
	if d.resolving.maps == nil {
		return t
	}
	const sequenceAt, flagsAt, resetAndAck = 4, 13, 0x14 // in a TCP header
	udp, tcp := nft.Protocol(unix.IPPROTO_UDP), nft.Protocol(unix.IPPROTO_TCP)
	at := func(offset uint32, b ...byte) rule { return nft.Header(unix.NFT_PAYLOAD_TRANSPORT_HEADER, offset, b) }
	query := join(port53, fromWith(0), judgedBy(d.programsOf(t.Family).ForResolver)[:1], setZone)
	reply := join(at(0, resolverPort...), toGroup(endpoint.AnyGroup, endpoint.AnyGroupMask))
	tooSoon := join(judgedBy(d.programsOf(t.Family).QueryTooSoon)[:1], refuse)
	redirect := rule{&expr.Immediate{Register: nft.Register, Data: resolverPort}, &expr.Redir{RegisterProtoMin: nft.Register}}

	// Policy has judged a query by its original destination, and hostAccess is not about DNS.
	first := map[string][]rule{
		"input":         {join(toResolver, accept)},
		"checked-input": {join(toResolver, accept)},
		"output":        {join(inZone, dnat, toGroup(endpoint.AnyGroup, endpoint.AnyGroupMask), accept)},
	}
	for i, c := range t.Chains {
		t.Chains[i].Rules = slices.Concat(first[c.Name], c.Rules)
	}
	admit := []rule{join(toResolver, udp, tooSoon), join(toResolver, tcp, newFlow, tooSoon), join(toResolver, nft.SetMark(ResolverMark))}
	if !d.resolving.noTimeouts {
		t.UDPSeconds = querySeconds
		admit = append(admit, join(toResolver, udp, newFlow, rule{nft.SetUDPTimeout}))
	}
	t.Chains = slices.Concat([]nft.Chain{
		{Name: "dns-query", Hook: nft.Prerouting, Priority: beforeRaw, Rules: []rule{join(udp, query), join(tcp, query)}},
		{Name: "dns-redirect", NAT: true, Hook: nft.Prerouting, Priority: beforeServices, Rules: []rule{join(inZone, udp, redirect), join(inZone, tcp, redirect)}},
		{Name: "dns-admit", Hook: nft.Input, Priority: afterSecurity + 1, Rules: admit},
		{Name: "dns-reply", Hook: nft.Output, Priority: beforeRaw, Rules: []rule{
			join(udp, reply, setZone),
			join(tcp, reply, setZone),
			// A client gives up at once if the port is closed. Without these errors it asks again,
			// and finds the next resolver.
			join(inZone, nft.Protocol(nft.ICMP(t.Family)), refuse),
			join(tcp, reply, at(flagsAt, resetAndAck), at(sequenceAt, 0, 0, 0, 0), refuse),
		}},
	}, t.Chains)
	return t
}
