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

// loopback passes the host's new flows with DNAT to localSource.
func loopback() []rule { return []rule{join(newFlow, dnat, goTo(localSourceChain))} }

// linkLocal does the same for the host's neighbours on one link: the kernel routes a reset without
// a zone (nf_send_reset6). On other links its own ICMP error ends the connection.
func (p plan) linkLocal() []rule {
	fromLink := rule{nft.Meta(expr.MetaKeyIIF), nft.Equal(nft.Number(uint32(p.LinkLocal)))}
	return []rule{join(newFlow, fromLink, dnat, goTo(localSourceChain))}
}

// localSource rejects translated flows from [::1] or a link-local address, because no reply can come back.
// A client then tries 127.0.0.1.
func localSource() (rules []rule) {
	for _, prefix := range []string{"::1/128", "fe80::/10"} {
		from := nft.InPrefix(nft.SourceIn(endpoint.IPv6), netip.MustParsePrefix(prefix))
		rules = append(rules,
			join(from, nft.ToLocal, accept),
			join(from, tcp, reset),
			join(from, portUnreachable(endpoint.IPv6)))
	}
	return rules
}
