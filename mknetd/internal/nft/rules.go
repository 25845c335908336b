package nft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Outline is what we can say about any rule, whichever program wrote it.
type Outline struct {
	Handle      uint64
	Target      string // as iptables names it: "ACCEPT", "REJECT", a chain; empty: none
	Comment     string // of iptables' match "comment"
	Conditional bool   // false: the rule applies to all packets
}

// Outlines describes the rules of a chain, in order. A missing chain has none. Unlike
// iptables and google/nftables, it does not fail at an expression that it does not know.
func Outlines(c *netlink.Conn, table, chain string) (list []Outline, err error) {
	m, err := request(unix.NFT_MSG_GETRULE, netlink.Dump, text(unix.NFTA_RULE_TABLE, table), text(unix.NFTA_RULE_CHAIN, chain))
	if err != nil {
		return nil, err
	}
	if err := c.SetDeadline(time.Now().Add(AnswerTime)); err != nil {
		return nil, err
	}
	replies, err := c.Execute(m)
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return nil, fmt.Errorf("read chain %s of table %s: %w", chain, table, err)
	}
	for _, reply := range replies {
		rule := reply.Data[min(4, len(reply.Data)):] // behind struct nfgenmsg
		handle := field(rule, unix.NFTA_RULE_HANDLE)
		if len(handle) != 8 {
			continue
		}
		o := Outline{Handle: binary.BigEndian.Uint64(handle)}
		expressions, err := netlink.UnmarshalAttributes(field(rule, unix.NFTA_RULE_EXPRESSIONS))
		if err != nil {
			return nil, fmt.Errorf("read rule %d of table %s: %w", o.Handle, table, err)
		}
		for _, e := range expressions {
			o.add(name(e.Data, unix.NFTA_EXPR_NAME), field(e.Data, unix.NFTA_EXPR_DATA))
		}
		list = append(list, o)
	}
	return list, nil
}

// verdicts has NF_DROP, NF_ACCEPT and NFT_RETURN.
var verdicts = map[int32]string{0: "DROP", 1: "ACCEPT", unix.NFT_RETURN: "RETURN"}

// add notes one expression of the rule.
func (o *Outline) add(kind string, data []byte) {
	switch {
	case kind == "counter", kind == "log":
	case kind == "reject":
		o.Target = "REJECT"
	case kind == "target":
		o.Target = name(data, unix.NFTA_TARGET_NAME)
	case kind == "match" && name(data, unix.NFTA_MATCH_NAME) == "comment":
		o.Comment = name(data, unix.NFTA_MATCH_INFO)
	case kind == "immediate":
		verdict := field(field(data, unix.NFTA_IMMEDIATE_DATA), unix.NFTA_DATA_VERDICT)
		if code := field(verdict, unix.NFTA_VERDICT_CODE); len(code) == 4 {
			o.Target = verdicts[int32(binary.BigEndian.Uint32(code))] + name(verdict, unix.NFTA_VERDICT_CHAIN)
		}
	default:
		o.Conditional = true
	}
}

// Handles returns the handles of a chain's rules, in order.
func Handles(c *netlink.Conn, table, chain string) (list []uint64, err error) {
	rules, err := Outlines(c, table, chain)
	for _, r := range rules {
		list = append(list, r.Handle)
	}
	return list, err
}

// Rules returns the rules of a chain with their expressions. A missing chain has none.
func Rules(table, chain string) ([]*nftables.Rule, error) {
	c, socket, err := dial()
	if err != nil {
		return nil, err
	}
	defer socket.Close()
	return c.GetRules(ip(table), &nftables.Chain{Name: chain})
}

// DeleteRules deletes rules of a chain in one transaction.
func DeleteRules(table, chain string, handles []uint64) error {
	c, socket, err := dial()
	if err != nil {
		return err
	}
	defer socket.Close()
	for _, h := range handles {
		if err := c.DelRule(&nftables.Rule{Table: ip(table), Chain: &nftables.Chain{Name: chain}, Handle: h}); err != nil {
			return err
		}
	}
	return c.Flush()
}

// field returns the value of an attribute, or nil.
func field(attributes []byte, kind uint16) []byte {
	d, err := netlink.NewAttributeDecoder(attributes)
	for err == nil && d.Next() {
		if d.Type() == kind {
			return d.Bytes()
		}
	}
	return nil
}

func name(attributes []byte, kind uint16) string {
	return unix.ByteSliceToString(field(attributes, kind))
}

func text(kind uint16, s string) netlink.Attribute {
	return netlink.Attribute{Type: kind, Data: []byte(s + "\x00")}
}

func request(kind uint16, flags netlink.HeaderFlags, attributes ...netlink.Attribute) (netlink.Message, error) {
	body, err := netlink.MarshalAttributes(attributes)
	return netlink.Message{
		Header: netlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | netlink.HeaderType(kind), Flags: netlink.Request | flags},
		Data:   append([]byte{unix.AF_INET, unix.NFNETLINK_V0, 0, 0}, body...),
	}, err
}
