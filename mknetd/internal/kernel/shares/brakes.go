package shares

import (
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

// brakePriority runs the rules after DNAT (-100), where a packet has its real server, and
// before the filters.
const brakePriority = -10

// brakes drop new flows. Their table exists only while an endpoint is restricted. It ends
// with this process, because nobody else would lift a restriction, and a flush spares it.
type brakes struct {
	perSecond map[Claim]uint64 // new flows that pass
	sockets   []io.Closer      // that own the table of each family
}

// set replaces the table. The new one works before the old one goes.
func (b *brakes) set(perSecond map[Claim]uint64) error {
	if maps.Equal(perSecond, b.perSecond) {
		return nil
	}
	next := brakes{perSecond: perSecond}
	byFamily := map[endpoint.Family][][]nft.Expression{}
	for c, rate := range perSecond {
		f := endpoint.FamilyOf(c.Endpoint)
		byFamily[f] = append(byFamily[f], brake(c, rate))
	}
	for f, rules := range byFamily {
		owner, err := nft.Table{Family: f, Name: fmt.Sprintf("mknet-shares-%08x", rand.Uint32()), Flags: nft.Owned, Chains: []nft.Chain{
			{Name: "input", Hook: nft.Input, Priority: brakePriority, Rules: rules},
			{Name: "forward", Hook: nft.Forward, Priority: brakePriority, Rules: rules},
		}}.Make()
		if err != nil {
			next.release()
			return err
		}
		next.sockets = append(next.sockets, owner)
	}
	b.release()
	*b = next
	return nil
}

func (b *brakes) release() {
	for _, s := range b.sockets {
		s.Close()
	}
}

// brake returns a rule for packets that would add an entry. "ct state new" would also
// match all later packets of a flow without replies.
func brake(c Claim, perSecond uint64) []nft.Expression {
	const confirmed = 1 << 3 // IPS_CONFIRMED: the entry is in the table
	f := endpoint.FamilyOf(c.Endpoint)
	rule := append(nft.Header(unix.NFT_PAYLOAD_NETWORK_HEADER, nft.SourceIn(f), c.Endpoint.AsSlice()),
		&expr.Ct{Register: 1, Key: expr.CtKeySTATUS},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: binary.NativeEndian.AppendUint32(nil, confirmed), Xor: make([]byte, 4)},
		nft.Equal(make([]byte, 4)))
	if r := c.Resource; r != table {
		rule = slices.Concat(rule, nft.Header(unix.NFT_PAYLOAD_NETWORK_HEADER, nft.DestinationIn(f), r.Server.Addr().AsSlice()), nft.Protocol(r.Protocol))
		if !isICMP(r.Protocol) {
			rule = append(rule, nft.Header(unix.NFT_PAYLOAD_TRANSPORT_HEADER, 2, binary.BigEndian.AppendUint16(nil, r.Port))...)
		}
	}
	if perSecond > 0 {
		rule = append(rule, &expr.Limit{Type: expr.LimitTypePkts, Over: true, Rate: perSecond, Unit: expr.LimitTimeSecond, Burst: uint32(perSecond / 2)})
	}
	return append(rule, &expr.Counter{}, nft.Drop)
}
