package table

import (
	"net/netip"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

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

// noRoute rejects flows that the host cannot route. The kernel's own error comes while connect still
// runs, so the client would notice only the next one, a second later.
func noRoute() []rule {
	// The match "addrtype" would miss routes that depend on the source.
	unreachable := rule{&expr.Fib{Register: nft.Register, FlagDADDR: true, FlagMARK: true, ResultADDRTYPE: true}, nft.Equal(nft.Number(unix.RTN_UNREACHABLE))}
	return []rule{
		join(fromEndpoint, tcp, newFlow, unreachable, count, reset),
		// Linux hides the error "no route" from a UDP socket, but not this one.
		join(fromEndpoint, udp, newFlow, unreachable, count, portUnreachable(endpoint.IPv6)),
	}
}

// loopback rejects flows that portmap has translated from [::1], because no reply can come back.
// A client then tries 127.0.0.1.
func loopback() []rule {
	translated := join(nft.InPrefix(nft.SourceIn(endpoint.IPv6), netip.PrefixFrom(netip.IPv6Loopback(), 128)), newFlow, dnat)
	return []rule{join(translated, nft.ToLocal, accept), join(translated, tcp, reset), join(translated, portUnreachable(endpoint.IPv6))}
}
