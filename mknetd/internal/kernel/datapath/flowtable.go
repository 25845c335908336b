package datapath

import (
	"errors"

	"github.com/cilium/ebpf"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/datapath/pins"
	"mknet/spec/endpoint"
)

// collectBatch is the number of entries per read.
const collectBatch = 4096

// flowTable has the admitted flows of one family.
type flowTable struct {
	family              endpoint.Family
	conntrack, overflow *ebpf.Map
}

// flowKey is a key in a flowTable.
type flowKey struct {
	bpf.ProgramFlowId
	table *flowTable
}

// raw returns the key as the maps of its table take it.
func (k flowKey) raw() any {
	if k.table.family == endpoint.IPv6 {
		return &k.ProgramFlowId
	}
	return &bpf.ProgramCtKey{Saddr: k.Saddr, Daddr: k.Daddr, Sport: k.Sport, Dport: k.Dport, Proto: k.Proto, Hook: k.Hook, Scope: k.Scope, Zero: k.Zero}
}

func widen(k bpf.ProgramCtKey) bpf.ProgramFlowId {
	return bpf.ProgramFlowId{Saddr: k.Saddr, Daddr: k.Daddr, Sport: k.Sport, Dport: k.Dport, Proto: k.Proto, Hook: k.Hook, Scope: k.Scope, Zero: k.Zero}
}

// flowTables returns the tables that exist.
func (d *Datapath) flowTables() (tables []*flowTable) {
	for _, f := range d.families() {
		conntrack := d.pins.Held(pins.Name("policy_conntrack", f))
		overflow := d.pins.Held(pins.Name("policy_overflow", f))
		if conntrack != nil && overflow != nil {
			tables = append(tables, &flowTable{f, conntrack, overflow})
		}
	}
	return tables
}

// eachFlow calls f with each entry of policy_conntrack, in both families. It may miss entries
// that change during the run.
func (p *PolicyMaps) eachFlow(f func(flowKey, bpf.ProgramCt) error) (err error) {
	for _, t := range p.d.flowTables() {
		err = errors.Join(err, t.each(t.conntrack, f))
	}
	return err
}

// eachOverflow is like eachFlow, for policy_overflow.
func (p *PolicyMaps) eachOverflow(f func(flowKey, bpf.ProgramCt) error) (err error) {
	for _, t := range p.d.flowTables() {
		err = errors.Join(err, t.each(t.overflow, f))
	}
	return err
}

func (t *flowTable) each(m *ebpf.Map, f func(flowKey, bpf.ProgramCt) error) error {
	if t.family == endpoint.IPv6 {
		return eachEntry(m, collectBatch, func(k bpf.ProgramFlowId, v bpf.ProgramCt) error { return f(flowKey{k, t}, v) })
	}
	return eachEntry(m, collectBatch, func(k bpf.ProgramCtKey, v bpf.ProgramCt) error { return f(flowKey{widen(k), t}, v) })
}

func eachEntry[K, V any](m *ebpf.Map, batch int, f func(K, V) error) error {
	keys, values := make([]K, batch), make([]V, batch)
	var cursor ebpf.MapBatchCursor
	for {
		n, err := m.BatchLookup(&cursor, keys, values, nil)
		last := errors.Is(err, ebpf.ErrKeyNotExist)
		if err != nil && !last {
			return err
		}
		for i := range n {
			if err := f(keys[i], values[i]); err != nil {
				return err
			}
		}
		if last {
			return nil
		}
	}
}
