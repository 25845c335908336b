package datapath

import (
	"slices"
	"sync"

	"github.com/cilium/ebpf"

	"mknet/mknetd/internal/kernel/datapath/classifier"
)

// InsertSpares inserts empty small tables, and returns the numbers of those that fit. It uses
// several threads, which share the kernel's grace periods.
func (p *PolicyMaps) InsertSpares(numbers []uint32) []uint32 {
	const threads, leastEach = 64, 8
	numbers, empty := slices.Clone(numbers), make([]byte, classifier.Small.Bytes())
	var work sync.WaitGroup
	for part := range slices.Chunk(numbers, max(leastEach, len(numbers)/threads)) {
		work.Go(func() {
			for i, number := range part {
				if p.InsertTable(number, empty) != nil {
					part[i] = 0
				}
			}
		})
	}
	work.Wait()
	return slices.DeleteFunc(numbers, func(number uint32) bool { return number == 0 })
}

// FillTable overwrites a table. No program may be reading it.
func (p *PolicyMaps) FillTable(number uint32, table []byte) error {
	id, ok := p.tableIDs.Load(number)
	if !ok {
		return ebpf.ErrKeyNotExist
	}
	table, err := p.replaceAnnex(number, table)
	if err != nil {
		return err
	}
	inner, err := ebpf.NewMapFromID(id.(ebpf.MapID))
	if err != nil {
		return err
	}
	defer inner.Close()
	return inner.Put(uint32(0), table)
}
