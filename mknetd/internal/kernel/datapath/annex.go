package datapath

import (
	"errors"
	"fmt"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/classifier"
)

// insertAnnex inserts the annex of a compiled table, if it has one, and returns the table without it.
func (p *PolicyMaps) insertAnnex(number uint32, compiled []byte) (table []byte, err error) {
	end := classifier.SizeOf(number).Bytes()
	if len(compiled) <= end {
		return compiled, nil
	}
	entries := make([][classifier.AnnexEntryBytes]byte, (len(compiled)-end)/classifier.AnnexEntryBytes)
	keys := make([]uint32, len(entries))
	for i := range entries {
		keys[i] = uint32(i)
		copy(entries[i][:], compiled[end+i*classifier.AnnexEntryBytes:])
	}
	inner, err := ebpf.NewMap(&ebpf.MapSpec{Name: "mk_annex", Type: ebpf.Array, KeySize: 4, ValueSize: classifier.AnnexEntryBytes, MaxEntries: uint32(len(entries)), Flags: unix.BPF_F_INNER_MAP})
	if err != nil {
		return nil, fmt.Errorf("make an annex: %w", err)
	}
	defer inner.Close()
	if _, err := inner.BatchUpdate(keys, entries, nil); err != nil {
		return nil, fmt.Errorf("write an annex: %w", err)
	}
	p.annexed.Store(number, true)
	return compiled[:end], p.d.objects.PolicyAnnex.Put(number, inner)
}

// deleteAnnex calls the kernel only if there may be one, because each call waits for its programs.
func (p *PolicyMaps) deleteAnnex(number uint32) error {
	if _, there := p.annexed.Load(number); !there {
		return nil
	}
	err := remove(p.d.objects.PolicyAnnex, number)
	if err == nil {
		p.annexed.Delete(number)
	}
	return err
}

func (p *PolicyMaps) inheritAnnex(number uint32) error {
	err := copyInner(p.d.before["policy_annex"], p.d.objects.PolicyAnnex, number)
	if errors.Is(err, ebpf.ErrKeyNotExist) {
		return nil
	}
	p.annexed.Store(number, true)
	return err
}
