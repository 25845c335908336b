package datapath

import (
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

const beforeDefrag = -500

// withIPv6Chains adds the chains and rules that only IPv6 needs.
func withIPv6Chains(t nft.Table) nft.Table {
	const flagsAt, rst = 13, 0x04 // in a TCP header
	tcp := nft.Protocol(unix.IPPROTO_TCP)
	change := func(base expr.PayloadBase, offset uint32, mask, xor byte) rule {
		return rule{
			&expr.Payload{DestRegister: nft.Register, Base: base, Offset: offset, Len: 1},
			&expr.Bitwise{SourceRegister: nft.Register, DestRegister: nft.Register, Len: 1, Mask: []byte{mask}, Xor: []byte{xor}},
		}
	}
	// The host would take a UDP packet in a multicast frame, so hold also changes the destination.
	restore := join(fromWith(0), multicastFrame, change(expr.PayloadBaseNetworkHeader, bpf.HeldAt, 0xff, bpf.HeldBit),
		rule{&expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: nft.Register, Base: expr.PayloadBaseNetworkHeader, Offset: bpf.HeldAt, Len: 1}})

	// The kernel's own error comes while connect still runs, so the client would notice only the
	// next one, a second later. The match "addrtype" would miss routes that depend on the source.
	noRoute := rule{&expr.Fib{Register: nft.Register, FlagDADDR: true, FlagMARK: true, ResultADDRTYPE: true}, nft.Equal(nft.Number(unix.RTN_UNREACHABLE))}

	// portmap translates [::1] too, but no reply can come back. A client then tries 127.0.0.1.
	loopback := join(nft.InPrefix(nft.SourceIn(endpoint.IPv6), netip.PrefixFrom(netip.IPv6Loopback(), 128)), newFlow, dnat)

	// Policies know nothing of a flow that was reset before FORWARD.
	ownReset := join(nft.Bits(&expr.Ct{Key: expr.CtKeySTATE, Register: nft.Register}, expr.CtStateBitRELATED, expr.CtStateBitRELATED),
		tcp, change(expr.PayloadBaseTransportHeader, flagsAt, rst, 0), rule{nft.Equal([]byte{rst})})
	output := &t.Chains[slices.IndexFunc(t.Chains, func(c nft.Chain) bool { return c.Name == "output" })]
	output.Rules = slices.Insert(output.Rules, 0, join(ownReset, accept))

	t.Chains = slices.Concat(
		[]nft.Chain{{Name: "restore", Hook: nft.Prerouting, Priority: beforeDefrag, Rules: []rule{restore}}}, // first, see addTo
		t.Chains,
		[]nft.Chain{
			{Name: "no-route", Hook: nft.Prerouting, Priority: afterDNAT + 1, Rules: []rule{
				join(fromWith(0), tcp, newFlow, noRoute, rule{&expr.Counter{}}, reset),
				// Linux hides the error "no route" from a UDP socket, but not this one.
				join(fromWith(0), nft.Protocol(unix.IPPROTO_UDP), newFlow, noRoute, rule{&expr.Counter{}}, portUnreachable(endpoint.IPv6)),
			}},
			{Name: "loopback", Hook: nft.Output, Priority: afterDNAT, Rules: []rule{
				join(loopback, nft.ToLocal, accept),
				join(loopback, tcp, reset),
				join(loopback, portUnreachable(endpoint.IPv6)),
			}},
		})
	return t
}
