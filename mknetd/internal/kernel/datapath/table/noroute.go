package table

import (
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

func (p plan) rejectsUnroutable() bool { return p.guardsIPv6() || (p.Guard && p.MayLackIPv4) }

// noRoute rejects new flows that the host cannot route. The kernel's own error comes while connect still
// runs, so the client would notice only the next one, a second later. Such errors also have a rate limit.
func (p plan) noRoute() []rule {
	// The match "addrtype" would miss routes that depend on the source.
	hasType := func(kind uint32) rule {
		return rule{&expr.Fib{Register: nft.Register, FlagDADDR: true, FlagMARK: true, ResultADDRTYPE: true}, nft.Equal(nft.Number(kind))}
	}
	unreachable := hasType(unix.RTN_UNREACHABLE)
	if p.family == endpoint.IPv4 { // there the type comes from the table "local" alone (nft_fib4_eval_type)
		noLink := func(byMark bool) rule {
			return rule{&expr.Fib{Register: nft.Register, FlagDADDR: true, FlagMARK: byMark, ResultOIF: true}, nft.Equal(nft.Number(0))}
		}
		// Also without the mark: that of TPROXY leads to a local route, which has no link either.
		unreachable = join(noLink(false), noLink(true), hasType(unix.RTN_UNICAST))
	}
	return []rule{
		join(tcp, unreachable, count, reset),
		// Linux hides the error "no route" from a UDP socket, but not this one.
		join(udp, unreachable, count, portUnreachable(p.family)),
	}
}
