package nft

import (
	"bytes"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// Forwarder is a base chain that sees forwarded IPv4 packets, whichever program wrote it.
type Forwarder struct {
	Family, Table, Name string

	policyDrops bool
	rules       map[string][]*nftables.Rule // of this chain and those below it; no key: unreadable
}

// Forwarders reads the chains at the hook forward that wanted selects, such as ("inet filter", "forward").
func Forwarders(wanted func(table, chain string) bool) (list []Forwarder, err error) {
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
	families := map[nftables.TableFamily]string{nftables.TableFamilyIPv4: "ip", nftables.TableFamilyINet: "inet"}
	for _, chain := range chains {
		f := Forwarder{Family: families[chain.Table.Family], Table: chain.Table.Name, Name: chain.Name, rules: map[string][]*nftables.Rule{}}
		dormant := func(t *nftables.Table) bool {
			const flag = unix.NFT_TABLE_F_DORMANT // the library does not convert the byte order
			return t.Name == f.Table && t.Family == chain.Table.Family && t.Flags&(flag|flag<<24) != 0
		}
		if f.Family == "" || chain.Hooknum == nil || uint32(*chain.Hooknum) != Forward || slices.ContainsFunc(tables, dormant) || !wanted(f.Family+" "+f.Table, f.Name) {
			continue
		}
		f.policyDrops = chain.Policy != nil && *chain.Policy == nftables.ChainPolicyDrop
		f.read(c, chain.Table, f.Name)
		list = append(list, f)
	}
	return list, err
}

func (f Forwarder) read(c *nftables.Conn, table *nftables.Table, chain string) {
	if _, known := f.rules[chain]; known {
		return
	}
	rules, err := c.GetRules(table, &nftables.Chain{Name: chain})
	if err != nil {
		return
	}
	f.rules[chain] = rules
	for _, r := range rules {
		for _, e := range r.Exprs {
			if v, ok := e.(*expr.Verdict); ok && v.Chain != "" {
				f.read(c, table, v.Chain)
			}
		}
	}
}

// Sender is the origin of a TCP connection.
type Sender struct {
	Link    string
	Address netip.Addr
}

// RefusesAll returns true only if it is certain that the sender can open no connection.
func (f Forwarder) RefusesAll(s Sender) bool {
	mayAccept, mayReturn := f.walk(f.Name, s)
	return !mayAccept && (f.policyDrops || !mayReturn)
}

// walk follows a first packet through a chain. The kernel allows no loops.
func (f Forwarder) walk(chain string, s Sender) (mayAccept, mayReturn bool) {
	rules, known := f.rules[chain]
	if !known {
		return true, true
	}
	for _, r := range rules {
		v, certain := s.verdict(r.Exprs)
		switch v.Kind {
		case expr.VerdictContinue:
			continue
		case expr.VerdictDrop:
		case expr.VerdictReturn:
			mayReturn = true
		case expr.VerdictJump, expr.VerdictGoto:
			accepts, returns := f.walk(v.Chain, s)
			if accepts {
				return true, true
			}
			if returns && v.Kind == expr.VerdictJump {
				continue
			}
			mayReturn = mayReturn || returns
		default:
			return true, true
		}
		if certain {
			return false, mayReturn
		}
	}
	return false, true
}

// verdict returns what the rule may do with a first packet, and whether it does so with each.
func (s Sender) verdict(rule []Expression) (v expr.Verdict, certain bool) {
	next, accept := expr.Verdict{Kind: expr.VerdictContinue}, expr.Verdict{Kind: expr.VerdictAccept}
	certain = true
	var value []byte // in the register; nil: unknown
	for _, e := range rule {
		loaded := value
		value = s.load(e)
		switch e := e.(type) {
		case *expr.Counter, *expr.Log, *expr.Meta, *expr.Ct, *expr.Payload:
		case *expr.Bitwise:
			for i := range min(len(loaded), len(e.Mask), len(e.Xor)) {
				value = append(value, loaded[i]&e.Mask[i]^e.Xor[i])
			}
		case *expr.Cmp:
			if len(loaded) < len(e.Data) || e.Op != expr.CmpOpEq && e.Op != expr.CmpOpNeq {
				certain = false
			} else if bytes.HasPrefix(loaded, e.Data) != (e.Op == expr.CmpOpEq) {
				return next, true
			}
		case *expr.Verdict:
			return *e, certain
		case *expr.Reject:
			return expr.Verdict{Kind: expr.VerdictDrop}, certain
		case *expr.Lookup:
			if certain = false; e.IsDestRegSet { // a map, perhaps of verdicts
				return accept, false
			}
		case *expr.Queue, *expr.Target:
			return accept, false
		default:
			certain = false
		}
	}
	return next, true
}

// load returns the value that the expression loads, or nil if it depends on the connection.
func (s Sender) load(e Expression) []byte {
	switch e := e.(type) {
	case *expr.Ct:
		if e.Key == expr.CtKeySTATE {
			return Number(expr.CtStateBitNEW)
		}
	case *expr.Payload:
		if e.Base == expr.PayloadBaseNetworkHeader && e.Offset == Source {
			return s.Address.AsSlice()
		}
	case *expr.Meta:
		return map[expr.MetaKey][]byte{
			expr.MetaKeyIIFNAME: append([]byte(s.Link), make([]byte, unix.IFNAMSIZ)...),
			expr.MetaKeyNFPROTO: {unix.NFPROTO_IPV4},
			expr.MetaKeyL4PROTO: {unix.IPPROTO_TCP},
		}[e.Key]
	}
	return nil
}
