package datapath

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nlio"
	"mknet/mknetd/internal/kernel/datapath/table"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

// table returns a family's table with the features that are in use.
func (d *Datapath) table(f endpoint.Family) nft.Table {
	p := d.programsOf(f)
	programs := table.Programs{
		HostEgress: p.HostEgressStub, HostIngress: p.HostIngressStub, Rejects: p.RejectsStub, Reassembled: p.ReassembledStub,
		Refused: p.Refused, PortServed: p.PortServed, ForResolver: p.ForResolver, QueryTooSoon: p.QueryTooSoon, BeyondScanShare: p.BeyondScanShare,
		MayEnter: p.MayEnter, HostToContainer: p.HostToContainer, Decided: p.Decided, NoteOrigin: p.NoteOrigin,
		ProbeEnds: p.ProbeEnds, LeftStack: p.LeftStack, NoEndpoint: p.NoEndpoint,
	}
	features := table.Features{Names: d.resolving.maps != nil, NoTimeouts: d.resolving.noTimeouts, Scans: d.limitedNetworks()}
	features.Reach = d.resolving.reach
	features.MayLackIPv4 = features.MayLackIPv4 && !d.resolving.noFib
	if g := d.cfg.Guard; g != nil {
		features.Guard, features.Metadata, features.NAT64, features.RoutedFrom = true, g.Metadata, g.NAT64, g.RoutedFrom
	}
	if h := d.hellos.of(f).Load(); h != nil {
		features.TLS, programs.HelloFlow, programs.HelloReset = true, h.Flow, h.Reset
		features.Checked = checkedTimeouts()
		features.Proxy = len(d.cfg.Proxy) > 0
		programs.RelayedToProxy = h.RelayedToProxy
		programs.BypassesRelay = h.BypassesRelay
	}
	return table.For(f, features, programs)
}

// EnsureTable makes a table again if anything in it was changed, and reports whether it did.
func (d *Datapath) EnsureTable() (mended bool, err error) {
	d.swapMu.Lock() // until a swap has written the new table, the old one would look damaged
	defer d.swapMu.Unlock()
	d.resolving.mu.Lock()
	defer d.resolving.mu.Unlock()
	for _, f := range d.families() {
		again, failed := d.ensureTableLocked(f)
		mended, err = mended || again, errors.Join(err, failed)
	}
	return mended, err
}

// DescribeReach follows the host's routes. The rules ask the kernel for each new flow, so a route
// that comes back works at once.
func (d *Datapath) DescribeReach(reach links.Reach) (err error) {
	r := &d.resolving
	r.mu.Lock()
	defer r.mu.Unlock()
	before := r.reach
	r.reach = reach
	changed := map[endpoint.Family]bool{endpoint.IPv4: reach.MayLackIPv4 != before.MayLackIPv4, endpoint.IPv6: reach.LinkLocal != before.LinkLocal}
	for _, f := range d.families() {
		if err == nil && r.active && changed[f] {
			err = d.makeTableOf(f)
		}
	}
	if err != nil {
		r.reach = before // so that the next call tries again
	}
	return err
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
	return nft.Table{Family: f, Name: table.Name}.Remove()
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
		if err := writeTable(table.Closed(t)); err != nil {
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
	if err != nil && (t.UDPSeconds != 0 || t.TCP != nil) { // the kernel may lack CONFIG_NF_CONNTRACK_TIMEOUT
		d.resolving.noTimeouts = true
		err = writeTable(d.table(f))
		d.resolving.noTimeouts = err == nil
	}
	if r := &d.resolving; err != nil && f == endpoint.IPv4 && r.reach.MayLackIPv4 && !r.noFib { // or CONFIG_NFT_FIB_IPV4
		r.noFib = true
		err = d.makeTableOf(f)
		r.noFib = err == nil
		return err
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
	followTables(ctx, log, changed, func(kind uint16, name, chain string) bool {
		return name == table.Name ||
			kind == ruleAdded && name == "filter" && (chain == "FORWARD" || chain == "INPUT") ||
			kind == ruleRemoved && slices.Contains([]string{"PREROUTING", "INPUT", "FORWARD", "OUTPUT", "POSTROUTING"}, chain)
	})
}

// FollowChains calls changed at once, and until ctx ends if a wanted chain changes, or gains or loses a
// rule. The kernel reports each rule, also if a whole table is removed.
func FollowChains(ctx context.Context, log *slog.Logger, changed func(), wanted func(table, chain string) bool) {
	followTables(ctx, log, changed, func(kind uint16, table, chain string) bool {
		isChange := slices.Contains([]uint16{ruleAdded, ruleRemoved, chainChanged, chainRemoved}, kind)
		return isChange && wanted(table, chain)
	})
}

// Kinds of reports.
const (
	ruleAdded    = unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_NEWRULE
	ruleRemoved  = unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_DELRULE
	chainChanged = unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_NEWCHAIN
	chainRemoved = unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_DELCHAIN
)

// followTables hears all reports of nf_tables. Those about chains and sets name their table in
// the same attribute as those about rules.
func followTables(ctx context.Context, log *slog.Logger, changed func(), wanted func(kind uint16, table, chain string) bool) {
	groups := nlio.Groups{Protocol: unix.NETLINK_NETFILTER, Numbers: []uint32{unix.NFNLGRP_NFTABLES}}
	follow(ctx, log, groups, func(kind uint16, data []byte) bool {
		report := nlio.Behind(data, nl.SizeofNfgenmsg)
		chain := report.Get(unix.NFTA_RULE_CHAIN)
		if kind == chainChanged || kind == chainRemoved {
			chain = report.Get(unix.NFTA_CHAIN_NAME)
		}
		return wanted(kind, report.Get(unix.NFTA_RULE_TABLE).Text(), chain.Text())
	}, func() error { changed(); return nil })
}
