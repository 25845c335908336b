package datapath

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"mknet/mknetd/internal/kernel/conntrack"
	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/policy"
)

// datagrams is the flag of the account for all protocols but TCP.
const datagrams = uint32(bpf.ProgramPayerFlagDATAGRAMS)

// connectionShare returns how many entries one account for TCP keeps. Together they
// keep 13/16 of the table, enough for 50,000 connections between two endpoints with rules.
func (p *PolicyMaps) connectionShare(used map[bpf.ProgramPayer]int) int {
	tcp := maps.Clone(used)
	maps.DeleteFunc(tcp, func(payer bpf.ProgramPayer, _ int) bool { return payer.Way&datagrams != 0 })
	return conntrack.FairShare(tcp, int(p.d.pins.Entries("policy_conntrack"))*13/16)
}

// rate notes how much of their shares the endpoints use. Datagram flows beyond a share
// are no trouble: every busy DNS server has them.
func (p *PolicyMaps) rate(used map[bpf.ProgramPayer]int, out *Collected) {
	share := max(p.connectionShare(used), 1)
	if p.d.cfg.Limit > 0 {
		share = min(share, p.d.cfg.Limit)
	}
	for payer, n := range used {
		if payer.Way&datagrams != 0 || payer.Addr == 0 {
			continue
		}
		if a := bpf.AddrOf(payer.Addr); n >= share && !slices.Contains(out.Limited, a) {
			out.Limited = append(out.Limited, a)
		}
		out.Largest = max(out.Largest, min(float64(n)/float64(share), 1))
	}
}

// makeRoom moves connections beyond their account's share to policy_overflow, the longest
// idle first. Otherwise connections to dead peers would hold the table for days.
func (p *PolicyMaps) makeRoom(used map[bpf.ProgramPayer]int) error {
	share := p.connectionShare(used)
	beyond := func(payer bpf.ProgramPayer) bool { return payer.Way&datagrams == 0 && used[payer] > share }
	if !slices.ContainsFunc(slices.Collect(maps.Keys(used)), beyond) {
		return nil
	}
	type flow struct {
		key   flowKey
		payer bpf.ProgramPayer
		seen  uint64
	}
	var flows []flow
	err := p.eachFlow(func(k flowKey, v bpf.ProgramCt) error {
		if v.Flags&ctReply == 0 && beyond(v.Payer) {
			flows = append(flows, flow{k, v.Payer, v.Seen})
		}
		return nil
	})
	slices.SortFunc(flows, func(a, b flow) int { return cmp.Compare(int64(a.seen), int64(b.seen)) })
	for _, f := range flows {
		if err == nil && beyond(f.payer) {
			err = moveToOverflow(f.key)
			used[f.payer] -= 2
		}
	}
	if err != nil {
		return fmt.Errorf("make room for flows: %w", err)
	}
	return nil
}

// moveToOverflow copies both directions before it removes one, so that no packet misses
// its flow.
func moveToOverflow(k flowKey) error {
	from, reverse := k.table.conntrack, k
	reverse.Saddr, reverse.Daddr, reverse.Sport, reverse.Dport = k.Daddr, k.Saddr, k.Dport, k.Sport
	reverse.Hook = uint8(policy.Egress+policy.Ingress) - k.Hook
	for _, key := range []flowKey{k, reverse} {
		var v bpf.ProgramCt
		found, err := lookup(from, key.raw(), &v)
		if found {
			v.Flags |= ctOverflow
			err = k.table.overflow.Put(key.raw(), &v)
		}
		if err != nil {
			return err
		}
	}
	return errors.Join(remove(from, k.raw()), remove(from, reverse.raw()))
}

// settle writes how many entries each account has, and their sum. It may overwrite counts
// that programs change meanwhile; the next run corrects them.
func (p *PolicyMaps) settle(used map[bpf.ProgramPayer]int) error {
	m := p.d.pins.Held("policy_shares")
	if m == nil {
		return nil
	}
	all := 0
	for payer, n := range used {
		if payer.Way&(handshakes|cookies) == 0 {
			all += n
		}
	}
	used[bpf.ProgramPayer{}] = all
	var payer bpf.ProgramPayer
	it := m.Iterate()
	for it.Next(&payer, new(int64)) {
		used[payer] += 0
	}
	err := it.Err()
	for payer, n := range used {
		if n == 0 {
			err = errors.Join(err, remove(m, payer))
		} else {
			err = errors.Join(err, m.Put(payer, int64(n)))
		}
	}
	if err != nil {
		return fmt.Errorf("count the flows of endpoints: %w", err)
	}
	return nil
}
