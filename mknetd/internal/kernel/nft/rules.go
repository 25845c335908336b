package nft

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nldump"
	"mknet/internal/linux/nlio"
	"mknet/spec/endpoint"
)

// Outline is what we can say about any rule, whichever program wrote it.
type Outline struct {
	Handle      uint64
	Target      string // as iptables names it: "ACCEPT", "REJECT", a chain; empty: none
	Comment     string // of iptables' match "comment"
	Conditional bool   // false: the rule applies to all packets
	Statement   string // a statement of nftables, by the name of iptables' target: DNAT, REDIRECT, TPROXY or TTL
}

// OfIPTables reports whether iptables uses a table. family is the name in nft, such as ip6.
func OfIPTables(family, table string) bool {
	return family != "inet" && slices.Contains([]string{"raw", "mangle", "nat", "filter", "security"}, table)
}

// Outlines describes the rules of a chain, in order. A missing chain has none. Unlike
// iptables and google/nftables, it does not fail at an expression that it does not know.
func Outlines(c *nlio.Conn, f endpoint.Family, table, chain string) ([]Outline, error) {
	req := request(f, unix.NFT_MSG_GETRULE, unix.NLM_F_DUMP, nlio.Text(unix.NFTA_RULE_TABLE, table), nlio.Text(unix.NFTA_RULE_CHAIN, chain))
	list, err := nldump.Retry(func() (list []Outline, err error) {
		err = c.Each(req, func(rule nlio.Attrs) { list = append(list, OutlineOf(rule)) })
		return list, err
	})
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return nil, fmt.Errorf("read chain %s of table %s: %w", chain, table, err)
	}
	return list, nil
}

// OutlineByHandle describes one rule. family is an NFPROTO number, so the table may be of the family inet.
func OutlineByHandle(family uint8, table, chain string, handle uint64) (o Outline, _ error) {
	req := nlio.NetfilterRequestIn(family, unix.NFNL_SUBSYS_NFTABLES, unix.NFT_MSG_GETRULE, 0,
		nlio.Text(unix.NFTA_RULE_TABLE, table), nlio.Text(unix.NFTA_RULE_CHAIN, chain),
		nl.NewRtAttr(unix.NFTA_RULE_HANDLE, nl.BEUint64Attr(handle)))
	if err := nlio.Netfilter.Each(req, func(rule nlio.Attrs) { o = OutlineOf(rule) }); err != nil {
		return o, fmt.Errorf("read rule %d in chain %s of table %s: %w", handle, chain, table, err)
	}
	return o, nil
}

// OutlineOf describes a rule that the kernel has sent.
func OutlineOf(rule nlio.Attrs) Outline {
	o := Outline{Handle: rule.Get(unix.NFTA_RULE_HANDLE).BigEndian()}
	for _, e := range rule.Get(unix.NFTA_RULE_EXPRESSIONS).All() {
		o.add(e.Get(unix.NFTA_EXPR_NAME).Text(), e.Get(unix.NFTA_EXPR_DATA))
	}
	return o
}

// LacksChain returns true if nf_tables says that there is no such chain.
func LacksChain(f endpoint.Family, table, chain string) bool {
	req := request(f, unix.NFT_MSG_GETCHAIN, 0,
		nlio.Text(unix.NFTA_CHAIN_TABLE, table), nlio.Text(unix.NFTA_CHAIN_NAME, chain))
	return errors.Is(nlio.Netfilter.Each(req, func(nlio.Attrs) {}), unix.ENOENT)
}

// ChainNames lists the wanted chains of a family.
func ChainNames(f endpoint.Family, wanted func(table, chain string) bool) ([]string, error) {
	names, err := nldump.Retry(func() (names []string, err error) {
		err = nlio.Netfilter.Each(request(f, unix.NFT_MSG_GETCHAIN, unix.NLM_F_DUMP), func(chain nlio.Attrs) {
			name := chain.Get(unix.NFTA_CHAIN_NAME).Text()
			if wanted(chain.Get(unix.NFTA_CHAIN_TABLE).Text(), name) {
				names = append(names, name)
			}
		})
		return names, err
	})
	if err != nil {
		return nil, fmt.Errorf("list the chains: %w", err)
	}
	return names, nil
}

// verdicts has NF_DROP, NF_ACCEPT and NFT_RETURN.
var verdicts = map[int32]string{0: "DROP", 1: "ACCEPT", unix.NFT_RETURN: "RETURN"}

// add notes one expression of the rule.
func (o *Outline) add(kind string, data nlio.Attrs) {
	switch {
	case kind == "counter", kind == "log":
	case kind == "reject":
		o.Target = "REJECT"
	case kind == "target":
		o.Target = data.Get(unix.NFTA_TARGET_NAME).Text()
	case kind == "match" && data.Get(unix.NFTA_MATCH_NAME).Text() == "comment":
		o.Comment = data.Get(unix.NFTA_MATCH_INFO).Text()
	case kind == "immediate":
		verdict := data.Get(unix.NFTA_IMMEDIATE_DATA).Get(unix.NFTA_DATA_VERDICT)
		if code := verdict.Get(unix.NFTA_VERDICT_CODE); len(code) == 4 {
			o.Target = verdicts[int32(code.BigEndian())] + verdict.Get(unix.NFTA_VERDICT_CHAIN).Text()
		}
	default:
		o.Conditional = true
		o.Statement = cmp.Or(statementOf(kind, data), o.Statement)
	}
}

// statementOf returns an expression's value for Outline.Statement, or "".
func statementOf(kind string, data nlio.Attrs) string {
	const hopLimitAt, ttlAt = 7, 8 // nft writes the TTL together with the next byte
	at, size := data.Get(unix.NFTA_PAYLOAD_OFFSET).BigEndian(), data.Get(unix.NFTA_PAYLOAD_LEN).BigEndian()
	writesIPHeader := kind == "payload" && data.Get(unix.NFTA_PAYLOAD_SREG) != nil &&
		data.Get(unix.NFTA_PAYLOAD_BASE).BigEndian() == unix.NFT_PAYLOAD_NETWORK_HEADER
	switch {
	case kind == "nat" && data.Get(unix.NFTA_NAT_TYPE).BigEndian() == unix.NFT_NAT_DNAT:
		return "DNAT"
	case kind == "redir":
		return "REDIRECT"
	case kind == "tproxy":
		return "TPROXY"
	case writesIPHeader && (at == hopLimitAt || at == ttlAt) && size <= 2:
		return "TTL"
	}
	return ""
}

// Handles returns the handles of a chain's rules, in order.
func Handles(c *nlio.Conn, f endpoint.Family, table, chain string) (list []uint64, err error) {
	rules, err := Outlines(c, f, table, chain)
	for _, r := range rules {
		list = append(list, r.Handle)
	}
	return list, err
}

// Rules returns the rules of a chain with their expressions. A missing chain has none.
func Rules(f endpoint.Family, table, chain string) ([]*nftables.Rule, error) {
	c, socket, err := dial()
	if err != nil {
		return nil, err
	}
	defer socket.Close()
	rules, err := nldump.Retry(func() ([]*nftables.Rule, error) {
		before, _ := Generation()
		rules, err := c.GetRules(tableIn(f, table), &nftables.Chain{Name: chain})
		if after, _ := Generation(); err != nil || after == before && after != 0 {
			return rules, err
		}
		// google/nftables v0.3.0 ignores NLM_F_DUMP_INTR, so a change can make it skip rules.
		handles, err := Handles(nlio.Netfilter, f, table, chain)
		if err == nil && !slices.EqualFunc(rules, handles, func(r *nftables.Rule, h uint64) bool { return r.Handle == h }) {
			err = nl.ErrDumpInterrupted
		}
		return rules, err
	})
	if err != nil {
		return nil, err
	}
	return rules, nil
}

// DeleteRules deletes rules of a chain in one transaction.
func DeleteRules(f endpoint.Family, table, chain string, handles []uint64) error {
	c, socket, err := dial()
	if err != nil {
		return err
	}
	defer socket.Close()
	for _, h := range handles {
		if err := c.DelRule(&nftables.Rule{Table: tableIn(f, table), Chain: &nftables.Chain{Name: chain}, Handle: h}); err != nil {
			return err
		}
	}
	return c.Flush()
}
