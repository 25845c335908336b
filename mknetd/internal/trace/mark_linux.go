package trace

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"io"
	"math"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

// Limits for traced packets, because each causes about 30 messages.
const (
	markRate  = 20 // per second
	markBurst = 40 // at once
)

// chains are those of a trace's table. They mark the flow's packets, and show how far these come,
// whichever other chains the host has.
var chains = map[string]struct {
	hook     uint32
	priority int32
	shows    progress
	// The chain marks packets by their addresses, or by those of their connection.
	byHeader, byConnection bool
}{
	"arrival":   {nft.Prerouting, -301, arrived, true, false}, // before raw
	"departure": {nft.Output, -301, arrived, true, false},
	// After conntrack, for answers with addresses that NAT has changed.
	"translated":           {nft.Prerouting, -199, arrived, false, true},
	"translated-departure": {nft.Output, -199, arrived, false, true},
	"routing":              {nft.Prerouting, math.MaxInt32, routing, false, false},
	"rerouting":            {nft.Output, -99, routing, false, false}, // after DNAT
	// The kernel gives a packet another trace ID when it leaves a bridge (br_netfilter).
	"forward":   {nft.Forward, math.MinInt32, routed, true, true},
	"input":     {nft.Input, math.MinInt32, routed, true, true},
	"left":      {nft.Postrouting, math.MaxInt32, through, false, false},
	"delivered": {nft.Input, math.MaxInt32, through, false, false},
}

// original compares a field of the flow's first packet. Conntrack stores it.
func original(key expr.CtKey, b []byte) []nft.Expression {
	return []nft.Expression{&expr.Ct{Key: key, Register: nft.Register}, nft.Equal(b)}
}

// match returns rules that match the flow's packets.
func (f flow) match(byHeader, byConnection bool) (rules [][]nft.Expression) {
	from, to, port := f.From.AsSlice(), f.To.AsSlice(), binary.BigEndian.AppendUint16(nil, f.Port)
	join := func(parts ...[]nft.Expression) []nft.Expression {
		return append(nft.Protocol(f.number()), slices.Concat(parts...)...)
	}
	ports := func(p []nft.Expression) []nft.Expression {
		if f.Port == 0 {
			return nil
		}
		return p
	}
	if byConnection {
		noError := nft.Bits(&expr.Ct{Key: expr.CtKeySTATE, Register: nft.Register}, 0, expr.CtStateBitRELATED) // a router's ICMP error is no answer
		rules = append(rules, join(noError, original(unix.NFT_CT_SRC, from), original(unix.NFT_CT_DST, to), ports(original(unix.NFT_CT_PROTO_DST, port))))
	}
	if !byHeader {
		return rules
	}
	const network, transport = unix.NFT_PAYLOAD_NETWORK_HEADER, unix.NFT_PAYLOAD_TRANSPORT_HEADER
	source, destination := nft.SourceIn(f.family().Family), nft.DestinationIn(f.family().Family)
	return append(rules,
		join(nft.Header(network, source, from), nft.Header(network, destination, to), ports(nft.Header(transport, 2, port))),
		join(nft.Header(network, source, to), nft.Header(network, destination, from), ports(nft.Header(transport, 0, port))))
}

// mark turns on the kernel's trace for a packet, within the limits.
var mark = append([]nft.Expression{&expr.Limit{Type: expr.LimitTypePkts, Rate: markRate, Unit: expr.LimitTimeSecond, Burst: markBurst}},
	nft.SetMeta(expr.MetaKeyNFTRACE, []byte{1})...)

// markFlow makes a table that only marks the flow's packets for the trace. The kernel
// removes the table when the socket closes, also if mknetd is killed.
func markFlow(f flow) (owner io.Closer, table string, err error) {
	var id [4]byte
	rand.Read(id[:]) // never fails
	table = endpoint.TraceTablePrefix + hex.EncodeToString(id[:])
	t := nft.Table{Family: f.family().Family, Name: table, Flags: nft.Owned}
	for name, c := range chains {
		chain := nft.Chain{Name: name, Hook: c.hook, Priority: c.priority}
		for _, rule := range f.match(c.byHeader, c.byConnection) {
			chain.Rules = append(chain.Rules, append(rule, mark...))
		}
		t.Chains = append(t.Chains, chain)
	}
	owner, err = t.Make()
	return owner, table, err
}
