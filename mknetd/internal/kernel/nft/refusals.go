package nft

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nlio"
	"mknet/spec/endpoint"
)

// Packet is what all first packets of some flows have in common.
type Packet struct {
	Link      string
	LinkIndex int // 0: the link does not exist yet
	Source    netip.Addr
	Protocol  byte
	Port      uint16 // of the destination; 0: any
	DNAT      bool
}

// Refusal is a base chain that is certain to refuse some packets.
type Refusal struct {
	Family, Table, Chain string
	Packets              []int // indexes

	Handle uint64 // of the chain's rule that ends the way of the first packet; 0: the chain's policy does
	Jumps  bool   // that rule leaves the verdict to another chain
}

// Refusals follows packets through all chains of a hook, whichever program wrote them.
// If it does not understand a rule that may accept a packet, that packet passes.
//
// A probe, as in package trace, cannot do this. It must guess a destination and a port, so a chain that allows only
// some of them looks like one that allows none. A probe also changes the firewall: a rule that bans scanners
// (add @set { ip saddr }) then cuts the endpoint off.
func Refusals(hook uint32, packets []Packet) (list []Refusal, err error) {
	if len(packets) == 0 {
		return nil, nil
	}
	c, socket, err := dial()
	if err != nil {
		return nil, err
	}
	defer socket.Close()
	tables, err := c.ListTables()
	if err != nil {
		return nil, err
	}
	chains, err := c.ListChains()
	families := map[nftables.TableFamily]string{nftables.TableFamilyIPv4: "ip", nftables.TableFamilyIPv6: "ip6", nftables.TableFamilyINet: "inet"}
	for _, chain := range chains {
		r := Refusal{Family: families[chain.Table.Family], Table: chain.Table.Name, Chain: chain.Name}
		dormant := func(t *nftables.Table) bool {
			const flag = unix.NFT_TABLE_F_DORMANT // the library does not convert the byte order
			return t.Name == r.Table && t.Family == chain.Table.Family && t.Flags&(flag|flag<<24) != 0
		}
		if r.Family == "" || chain.Hooknum == nil || uint32(*chain.Hooknum) != hook || slices.ContainsFunc(tables, dormant) {
			continue
		}
		policyDrops := chain.Policy != nil && *chain.Policy == nftables.ChainPolicyDrop
		t := foreignTable{
			rules: remembered(func(name string) ([]*nftables.Rule, error) {
				return c.GetRules(chain.Table, &nftables.Chain{Name: name})
			}),
			elements: remembered(func(name string) ([]nftables.SetElement, error) {
				return c.GetSetElements(&nftables.Set{Table: chain.Table, Name: name})
			}),
		}
		for i, p := range packets {
			if r.Family != "inet" && r.Family != FamilyName(endpoint.FamilyOf(p.Source)) {
				continue
			}
			mayAccept, mayReturn, last := t.walk(chain.Name, p)
			if mayAccept || (mayReturn && !policyDrops) {
				continue
			}
			if r.Packets == nil && last != nil {
				v, _ := t.verdict(last.Exprs, p)
				r.Handle = last.Handle
				r.Jumps = v.Kind != expr.VerdictDrop
			}
			r.Packets = append(r.Packets, i)
		}
		if r.Packets != nil {
			list = append(list, r)
		}
	}
	return list, err
}

// foreignTable reads chains and sets when a packet meets them. A table may have thousands.
type foreignTable struct {
	rules    func(chain string) ([]*nftables.Rule, error)
	elements func(set string) ([]nftables.SetElement, error)
}

func remembered[T any](read func(string) (T, error)) func(string) (T, error) {
	values, errs := map[string]T{}, map[string]error{}
	return func(name string) (T, error) {
		if _, known := values[name]; !known {
			values[name], errs[name] = read(name)
		}
		return values[name], errs[name]
	}
}

// walk follows a packet through a chain. last is the rule that it certainly does not get past, if any.
// The kernel allows no loops.
func (t foreignTable) walk(chain string, p Packet) (mayAccept, mayReturn bool, last *nftables.Rule) {
	rules, err := t.rules(chain)
	if err != nil {
		return true, true, nil
	}
	for _, r := range rules {
		v, certain := t.verdict(r.Exprs, p)
		switch v.Kind {
		case expr.VerdictContinue:
			continue
		case expr.VerdictDrop:
		case expr.VerdictReturn:
			mayReturn = true
		case expr.VerdictJump, expr.VerdictGoto:
			accepts, returns, _ := t.walk(v.Chain, p)
			if accepts {
				return true, true, nil
			}
			if returns && v.Kind == expr.VerdictJump {
				continue
			}
			mayReturn = mayReturn || returns
		default:
			return true, true, nil
		}
		if certain {
			return false, mayReturn, r
		}
	}
	return false, true, nil
}

// verdict returns what the rule may do with the packet, and whether it does so with each.
func (t foreignTable) verdict(rule []Expression, p Packet) (v expr.Verdict, certain bool) {
	next, accept := expr.Verdict{Kind: expr.VerdictContinue}, expr.Verdict{Kind: expr.VerdictAccept}
	certain = true
	var value []byte // in the register; nil: unknown
	for _, e := range rule {
		loaded, known, matches := value, true, true
		value = p.load(e)
		switch e := e.(type) {
		case *expr.Counter, *expr.Log, *expr.Meta, *expr.Ct, *expr.Payload:
		case *expr.Bitwise:
			for i := range min(len(loaded), len(e.Mask), len(e.Xor)) {
				value = append(value, loaded[i]&e.Mask[i]^e.Xor[i])
			}
		case *expr.Cmp:
			known, matches = len(loaded) >= len(e.Data), compare(loaded, e.Op, e.Data)
			if e.Op == expr.CmpOpGte { // the end of a range may follow
				value = loaded
			}
		case *expr.Range:
			inside := compare(loaded, expr.CmpOpGte, e.FromData) && compare(loaded, expr.CmpOpLte, e.ToData)
			known, matches = len(loaded) == len(e.FromData), inside == (e.Op == expr.CmpOpEq)
		case *expr.Lookup:
			var element *nftables.SetElement
			element, known = t.find(e.SetName, loaded)
			matches = (element != nil) != e.Invert
			if e.IsDestRegSet && e.DestRegister == unix.NFT_REG_VERDICT && (matches || !known) {
				if !known {
					return accept, false
				}
				return mappedVerdict(element.Val), certain
			}
		case *expr.Verdict:
			return *e, certain
		case *expr.Reject:
			return expr.Verdict{Kind: expr.VerdictDrop}, certain
		case *expr.Queue, *expr.Target:
			return accept, false
		default:
			known = false
		}
		if known && !matches {
			return next, true
		}
		certain = certain && known
	}
	return next, true
}

// compare looks at as many bytes as data has, like the kernel.
func compare(value []byte, op expr.CmpOp, data []byte) bool {
	order := bytes.Compare(value[:min(len(value), len(data))], data)
	return map[expr.CmpOp]bool{
		expr.CmpOpEq: order == 0, expr.CmpOpNeq: order != 0,
		expr.CmpOpLt: order < 0, expr.CmpOpLte: order <= 0, expr.CmpOpGt: order > 0, expr.CmpOpGte: order >= 0,
	}[op]
}

// find returns the element of a set that has the key, or nil. A key of several fields is unknown.
func (t foreignTable) find(set string, key []byte) (found *nftables.SetElement, known bool) {
	if key == nil {
		return nil, false
	}
	elements, err := t.elements(set)
	intervals := len(elements) == 1 && bytes.Equal(elements[0].Key, make([]byte, len(key))) // 0.0.0.0/0 has no end
	for i, e := range elements {
		if len(e.Key) != len(key) || e.KeyEnd != nil {
			return nil, false
		}
		intervals = intervals || e.IntervalEnd
		if bytes.Compare(e.Key, key) > 0 {
			continue
		}
		// An interval ends before the key of its end, where the next one may begin.
		if found == nil || bytes.Compare(e.Key, found.Key) > 0 || bytes.Equal(e.Key, found.Key) && found.IntervalEnd {
			found = &elements[i]
		}
	}
	if found != nil && (found.IntervalEnd || !intervals && !bytes.Equal(found.Key, key)) {
		found = nil
	}
	return found, err == nil
}

// mappedVerdict reads the value of a verdict map, which the library leaves as attributes.
func mappedVerdict(attributes nlio.Attrs) expr.Verdict {
	code := attributes.Get(unix.NFTA_VERDICT_CODE)
	if len(code) != 4 {
		return expr.Verdict{Kind: expr.VerdictAccept}
	}
	return expr.Verdict{Kind: expr.VerdictKind(int32(code.BigEndian())), Chain: attributes.Get(unix.NFTA_VERDICT_CHAIN).Text()}
}

// load returns the value that the expression loads, or nil if it depends on the flow.
func (p Packet) load(e Expression) []byte {
	family := endpoint.FamilyOf(p.Source)
	protocolAt := pick[uint32](family, 9, 6)
	const portAt = 2
	const translated = 1 << 5 // IPS_DST_NAT
	switch e := e.(type) {
	case *expr.Ct:
		switch {
		case e.Key == expr.CtKeySTATE:
			return Number(expr.CtStateBitNEW)
		case e.Key == expr.CtKeySTATUS && p.DNAT:
			return Number(translated)
		case e.Key == expr.CtKeySTATUS:
			return Number(0)
		}
	case *expr.Payload:
		switch {
		case e.Base == expr.PayloadBaseNetworkHeader && e.Offset == SourceIn(family) && int(e.Len) <= len(p.Source.AsSlice()):
			return p.Source.AsSlice()[:e.Len]
		case e.Base == expr.PayloadBaseNetworkHeader && e.Offset == protocolAt && e.Len == 1:
			return []byte{p.Protocol}
		case e.Base == expr.PayloadBaseTransportHeader && e.Offset == portAt && e.Len == 2 && p.Port != 0:
			return binary.BigEndian.AppendUint16(nil, p.Port)
		}
	case *expr.Meta:
		return map[expr.MetaKey][]byte{
			expr.MetaKeyIIF:     Number(uint32(p.LinkIndex)),
			expr.MetaKeyIIFNAME: append([]byte(p.Link), make([]byte, unix.IFNAMSIZ)...)[:unix.IFNAMSIZ],
			expr.MetaKeyNFPROTO: {pick[byte](family, unix.NFPROTO_IPV4, unix.NFPROTO_IPV6)},
			expr.MetaKeyL4PROTO: {p.Protocol},
		}[e.Key]
	}
	return nil
}
