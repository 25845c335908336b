package trace

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/nft"
	"mknet/spec/endpoint"
)

// Limits for traced packets, because each causes about 30 messages.
const (
	markRate  = 20 // per second
	markBurst = 40 // at once
)

// translated is the chain for packets with addresses that NAT has changed.
const translated = "translated"

// original compares a field of the flow's first packet. Conntrack stores it.
func original(key expr.CtKey, b []byte) []nft.Expression {
	return []nft.Expression{&expr.Ct{Key: key, Register: nft.Register}, nft.Equal(b)}
}

// match returns rules that match the flow's packets in this chain.
func (f Flow) match(chain string) [][]nft.Expression {
	from, to, port := f.From.AsSlice(), f.To.AsSlice(), binary.BigEndian.AppendUint16(nil, f.Port)
	join := func(parts ...[]nft.Expression) []nft.Expression {
		return append(nft.Protocol(uint8(f.Protocol)), slices.Concat(parts...)...)
	}
	ports := func(p []nft.Expression) []nft.Expression {
		if f.Port == 0 {
			return nil
		}
		return p
	}
	if chain == translated {
		return [][]nft.Expression{join(original(unix.NFT_CT_SRC, from), original(unix.NFT_CT_DST, to), ports(original(unix.NFT_CT_PROTO_DST, port)))}
	}
	const network, transport = unix.NFT_PAYLOAD_NETWORK_HEADER, unix.NFT_PAYLOAD_TRANSPORT_HEADER
	return [][]nft.Expression{
		join(nft.Header(network, nft.Source, from), nft.Header(network, nft.Destination, to), ports(nft.Header(transport, 2, port))),
		join(nft.Header(network, nft.Source, to), nft.Header(network, nft.Destination, from), ports(nft.Header(transport, 0, port))),
	}
}

// mark turns on the kernel's trace for a packet, within the limits.
var mark = append([]nft.Expression{&expr.Limit{Type: expr.LimitTypePkts, Rate: markRate, Unit: expr.LimitTimeSecond, Burst: markBurst}},
	nft.SetMeta(expr.MetaKeyNFTRACE, []byte{1})...)

// markFlow makes a table that only marks the flow's packets for the trace. The kernel
// removes the table when the socket closes, also if mknetd is killed.
func markFlow(f Flow) (owner *netlink.Conn, table string, err error) {
	var id [4]byte
	rand.Read(id[:]) // never fails
	table = endpoint.TraceTablePrefix + hex.EncodeToString(id[:])
	t := nft.Table{Name: table, Flags: nft.Owned, Chains: []nft.Chain{ // before raw (-300), and after conntrack (-200)
		{Name: "arrival", Hook: nft.Prerouting, Priority: -301},
		{Name: "departure", Hook: nft.Output, Priority: -301},
		{Name: translated, Hook: nft.Prerouting, Priority: -199},
	}}
	for i, c := range t.Chains {
		for _, rule := range f.match(c.Name) {
			t.Chains[i].Rules = append(t.Chains[i].Rules, append(rule, mark...))
		}
	}
	owner, err = t.Make()
	return owner, table, err
}

// addressOf reads an address from an IPv4 header.
func addressOf(h []byte, at int) netip.Addr { return netip.AddrFrom4([4]byte(h[at : at+4])) }
