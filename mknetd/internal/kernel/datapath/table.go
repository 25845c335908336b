package datapath

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/mknetd/internal/kernel/nlio"
	"mknet/spec/endpoint"
)

// TableName is an nf_tables table with rules that judge packets in the host stack. It
// is not a table of iptables, because iptables-restore could not load our rules after a
// reboot.
const TableName = "mknet"

// judgePriority runs the rules after DNAT (-100) and all filters, and before SNAT
// (100).
const judgePriority = 60

// defragPriority runs right after the host stack has collected a datagram's fragments
// (-400, NF_IP_PRI_CONNTRACK_DEFRAG), and before all other rules.
const defragPriority = -399

// table returns a family's table. Packets from the host are judged here too,
// because on the endpoint's link their source may already be a service address.
func (d *Datapath) table(f endpoint.Family) nft.Table {
	p := d.programsOf(f)
	egress, ingress := judgedBy(p.HostEgressStub), judgedBy(p.HostIngressStub)
	egress[len(egress)-1] = &expr.Verdict{Kind: expr.VerdictGoto, Chain: deniedChain}
	ingress[len(ingress)-1] = &expr.Verdict{Kind: expr.VerdictJump, Chain: revokedChain}
	fragment := nft.Mark(bpf.MarkFragment)
	if f == endpoint.IPv6 {
		fragment = nft.MarkHas(bpf.MarkFragment6Mask, bpf.MarkFragment6)
	}
	reassembled := slices.Concat(fragment, judgedBy(p.ReassembledStub)[:1], nft.SetMark(0))
	return d.withScans(d.withHellos(d.withRedirect(d.cfg.Guard.addTo(judgedBy(p.Refused)[:1], judgedBy(p.PortServed)[:1], nft.Table{Family: f, Name: TableName, Chains: []nft.Chain{
		d.denied(f), // before the rules that name it
		d.revoked(),
		{Name: "reassembled", Hook: nft.Prerouting, Priority: defragPriority, Rules: [][]nft.Expression{reassembled}},
		{Name: "input", Hook: nft.Input, Priority: judgePriority, Rules: [][]nft.Expression{egress}},
		{Name: "forward", Hook: nft.Forward, Priority: judgePriority, Rules: [][]nft.Expression{egress, ingress}},
		clampMSS(),
		// IPVS sends packets from pods through this chain.
		{Name: "output", Hook: nft.Output, Priority: judgePriority, Rules: [][]nft.Expression{egress, ingress}},
	}}))))
}

const deniedChain = "denied"

// denied returns the chain for packets that egress rules deny. The kernel replies to no RST
// and no ICMP error, so rejections cannot loop.
func (d *Datapath) denied(f endpoint.Family) nft.Chain {
	rejects := judgedBy(d.programsOf(f).RejectsStub)[:1]
	return nft.Chain{Name: deniedChain, Regular: true, Rules: []rule{
		join(nft.Protocol(unix.IPPROTO_TCP), rejects, reset),
		join(rejects, portUnreachable(f)),
		{nft.Drop},
	}}
}

const revokedChain = "revoked"

// revoked returns the chain for packets that are denied on their way to an endpoint. If the program
// asks for it, a segment passes as a RST, because a reader sends nothing that could be rejected.
func (d *Datapath) revoked() nft.Chain {
	const flagsAt, windowAt, checksumAt, rstAndAck = 13, 14, 16, 0x14
	const tcp = expr.PayloadBaseTransportHeader
	write := func(offset uint32) *expr.Payload {
		return &expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: nft.Register, Base: tcp, Offset: offset, Len: 1}
	}
	// The kernel corrects checksums only for even offsets, and may refuse a write to the byte before
	// the flags. So the new flags go into the window, and then swap places with the old ones.
	window := write(windowAt)
	window.Len, window.CsumType, window.CsumOffset = 2, expr.CsumTypeInet, checksumAt
	toReset := rule{
		&expr.Immediate{Register: nft.Register, Data: []byte{0, rstAndAck}}, window,
		&expr.Payload{DestRegister: nft.Register, Base: tcp, Offset: flagsAt, Len: 1}, write(windowAt + 1),
		&expr.Immediate{Register: nft.Register, Data: []byte{rstAndAck}}, write(flagsAt),
		&expr.Verdict{Kind: expr.VerdictReturn},
	}
	return nft.Chain{Name: revokedChain, Regular: true, Rules: []rule{
		join(nft.Protocol(unix.IPPROTO_TCP), judgedBy(d.objects.RejectsStub)[:1], toReset),
		{nft.Drop},
	}}
}

// judgedBy returns a rule that drops a packet if the program returns 1. It is the match
// "bpf" of iptables, revision 1 (linux/netfilter/xt_bpf.h).
func judgedBy(p *ebpf.Program) []nft.Expression {
	const byDescriptor = 2
	info := make(xt.Unknown, 528)
	binary.NativeEndian.PutUint16(info, byDescriptor)
	binary.NativeEndian.PutUint32(info[4:], uint32(p.FD()))
	return []nft.Expression{&expr.Match{Name: "bpf", Rev: 1, Info: &info}, nft.Drop}
}

// EnsureTable makes a table again if anything in it was changed, and reports whether it did.
func (d *Datapath) EnsureTable() (mended bool, err error) {
	d.resolving.mu.Lock()
	defer d.resolving.mu.Unlock()
	for _, f := range d.families() {
		again, failed := d.ensureTableLocked(f)
		mended, err = mended || again, errors.Join(err, failed)
	}
	return mended, err
}

// families returns those that have a table.
func (d *Datapath) families() []endpoint.Family {
	if d.HasIPv6() {
		return []endpoint.Family{endpoint.IPv4, endpoint.IPv6}
	}
	return []endpoint.Family{endpoint.IPv4}
}

// RemoveTable removes the table of a family, and reports whether there was one.
func RemoveTable(f endpoint.Family) (found bool, err error) {
	return nft.Table{Family: f, Name: TableName}.Remove()
}

func (d *Datapath) ensureTableLocked(f endpoint.Family) (mended bool, err error) {
	t := d.table(f)
	now, whole, err := t.Imprint()
	changed := now.Changed(d.resolving.written[f])
	if err != nil || whole && len(changed) == 0 {
		return false, err
	}
	d.cfg.Log.Warn("another program has changed the nf_tables table", "table", t.Name, "family", nft.FamilyName(f), "parts", strings.Join(changed, ", "))
	if d.cfg.Guard != nil {
		// A packet that has passed FORWARD before the rules are back must not be cleared.
		t.Chains[slices.IndexFunc(t.Chains, func(c nft.Chain) bool { return c.Name == clearChain })].Rules = nil
		if err := writeTable(t); err != nil {
			return true, err
		}
	}
	return true, d.makeTableOf(f)
}

func (d *Datapath) makeTable() error {
	d.resolving.mu.Lock()
	defer d.resolving.mu.Unlock()
	d.resolving.active = true
	return d.makeTableLocked()
}

func (d *Datapath) makeTableLocked() error {
	for _, f := range d.families() {
		if err := d.makeTableOf(f); err != nil {
			return err
		}
	}
	return nil
}

func (d *Datapath) makeTableOf(f endpoint.Family) error {
	t := d.table(f)
	err := writeTable(t)
	if err != nil && t.UDPSeconds != 0 { // the kernel may lack CONFIG_NF_CONNTRACK_TIMEOUT
		d.resolving.noTimeouts = true
		err = writeTable(d.table(f))
		d.resolving.noTimeouts = err == nil
	}
	if err == nil {
		if d.resolving.written == nil {
			d.resolving.written = map[endpoint.Family]nft.Imprint{}
		}
		d.resolving.written[f], _, _ = t.Imprint() // after an error EnsureTable writes it again
	}
	return err
}

func writeTable(t nft.Table) error {
	c, err := t.Make()
	if err != nil {
		return fmt.Errorf("judge in the host stack: %w", err)
	}
	return c.Close()
}

// FollowRules calls changed at once, and until ctx ends if our table changes, if a rule of a
// built-in iptables chain is removed, or if one is added that may have to come before ours.
// It does not see changes by legacy iptables.
func FollowRules(ctx context.Context, log *slog.Logger, changed func()) {
	followTables(ctx, log, changed, func(kind uint16, table, chain string) bool {
		return table == TableName ||
			kind == ruleAdded && table == "filter" && (chain == "FORWARD" || chain == "INPUT") ||
			kind == ruleRemoved && slices.Contains([]string{"PREROUTING", "INPUT", "FORWARD", "OUTPUT", "POSTROUTING"}, chain)
	})
}

// FollowChains calls changed at once, and until ctx ends if a wanted rule is added or
// removed. The kernel reports each rule, also if a whole table is removed.
func FollowChains(ctx context.Context, log *slog.Logger, changed func(), wanted func(added bool, table, chain string) bool) {
	followTables(ctx, log, changed, func(kind uint16, table, chain string) bool {
		return (kind == ruleAdded || kind == ruleRemoved) && wanted(kind == ruleAdded, table, chain)
	})
}

const ruleAdded, ruleRemoved = unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_NEWRULE, unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_DELRULE

// followTables hears all reports of nf_tables. Those about chains and sets name their table in
// the same attribute as those about rules.
func followTables(ctx context.Context, log *slog.Logger, changed func(), wanted func(kind uint16, table, chain string) bool) {
	groups := nlio.Groups{Protocol: unix.NETLINK_NETFILTER, Numbers: []uint32{unix.NFNLGRP_NFTABLES}}
	follow(ctx, log, groups, func(kind uint16, data []byte) bool {
		rule := nlio.Behind(data, nl.SizeofNfgenmsg)
		return wanted(kind, rule.Get(unix.NFTA_RULE_TABLE).Text(), rule.Get(unix.NFTA_RULE_CHAIN).Text())
	}, func() error { changed(); return nil })
}
