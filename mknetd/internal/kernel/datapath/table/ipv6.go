package table

import (
	"net/netip"

	"github.com/google/nftables/expr"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

func (p plan) guardsIPv6() bool { return p.Guard && p.family == endpoint.IPv6 }

// restore gives a held packet its destination back. hold changes it, because the host would take a
// UDP packet in a multicast frame.
func restore() []rule {
	write := &expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: nft.Register, Base: expr.PayloadBaseNetworkHeader, Offset: bpf.HeldAt, Len: 1}
	return []rule{join(fromEndpoint, multicastFrame, loadByte(write.Base, bpf.HeldAt, 0xff, bpf.HeldBit), rule{write})}
}

// loopback rejects the host's flows that DNAT has translated from [::1] or a link-local address,
// because no reply can come back. A client then tries 127.0.0.1.
func loopback() []rule {
	return append(rejectTranslated(netip.PrefixFrom(netip.IPv6Loopback(), 128)), rejectTranslated(linkLocalRange)...)
}

// linkLocal does the same for the host's neighbours on one link: the kernel routes a reset without
// a zone (nf_send_reset6). On other links its own ICMP error ends the connection.
func (p plan) linkLocal() []rule {
	otherLink := nft.Not(rule{nft.Meta(expr.MetaKeyIIF), nft.Equal(nft.Number(uint32(p.LinkLocal)))})
	return append([]rule{join(otherLink, accept)}, rejectTranslated(linkLocalRange)...)
}

var linkLocalRange = netip.MustParsePrefix("fe80::/10")

func rejectTranslated(from netip.Prefix) []rule {
	translated := join(nft.InPrefix(nft.SourceIn(endpoint.IPv6), from), newFlow, dnat)
	return []rule{join(translated, nft.ToLocal, accept), join(translated, tcp, reset), join(translated, portUnreachable(endpoint.IPv6))}
}
