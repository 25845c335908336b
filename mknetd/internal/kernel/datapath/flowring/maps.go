// Package flowring has the pinned maps of flow records: the ring that the programs write
// (bpf/record.h), the endpoints' shares of it, and blocks of memory for the history. They
// outlive mknetd, and need no disk.
package flowring

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/pins"
)

// BlockBytes is the size of a block.
const BlockBytes = pins.HistoryBlockBytes

const historyPin = "record_history"

// share is struct record_share.
type share struct{ Read, Used, Lost uint64 }

// Holders are the outer maps through which the programs find ours.
type Holders struct{ Ring, Seen, Shares *ebpf.Map }

// Maps are the open maps.
type Maps struct {
	ring, seen, shares, history *ebpf.Map
	consumer, producer          []byte // pages of the ring
}

// Exist returns true if Ensure has made the maps in dir.
func Exist(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, historyPin))
	return err == nil
}

// Ensure opens the maps that are pinned in dir, creates missing ones, and gives them to the
// programs.
func Ensure(dir string, to Holders) (_ *Maps, err error) {
	m := &Maps{}
	for _, each := range []struct {
		field  **ebpf.Map
		holder *ebpf.Map
		name   string
	}{
		{&m.ring, to.Ring, "record_ring"},
		{&m.seen, to.Seen, "record_seen"},
		{&m.shares, to.Shares, "record_shares"},
		{&m.history, nil, historyPin},
	} {
		if *each.field, err = pins.Ensure(dir, each.name); err == nil && each.holder != nil {
			err = each.holder.Put(uint32(0), *each.field)
		}
		if err != nil {
			m.Close()
			return nil, fmt.Errorf("map %s: %w", each.name, err)
		}
	}
	if err := errors.Join(m.EnsureShare(0), m.mapRing()); err != nil {
		m.Close()
		return nil, err
	}
	return m, nil
}

// Close closes the maps. The programs go on recording.
func (m *Maps) Close() {
	_, _ = unix.Munmap(m.consumer), unix.Munmap(m.producer) // they may not be mapped yet
	for _, each := range []*ebpf.Map{m.ring, m.seen, m.shares, m.history} {
		each.Close()
	}
}

// EnsureShare lets the programs record an endpoint.
func (m *Maps) EnsureShare(endpoint uint64) error {
	return except(ebpf.ErrKeyExist, m.shares.Update(endpoint, &share{}, ebpf.UpdateNoExist))
}

// RemoveShare ends that.
func (m *Maps) RemoveShare(endpoint uint64) error {
	return except(ebpf.ErrKeyNotExist, m.shares.Delete(endpoint))
}

// Shares lists the endpoints that have a share, and 0.
func (m *Maps) Shares() ([]uint64, error) { return keys(m.shares) }

// Lost returns how many records of an endpoint have found no room; for 0, of all endpoints.
func (m *Maps) Lost(endpoint uint64) (uint64, error) {
	var s share
	err := m.shares.Lookup(&endpoint, &s)
	return s.Lost, except(ebpf.ErrKeyNotExist, err)
}

// Blocks lists the numbers of all blocks.
func (m *Maps) Blocks() ([]uint64, error) { return keys(m.history) }

// ReadBlock returns nil if the block does not exist.
func (m *Maps) ReadBlock(number uint64) ([]byte, error) { return m.history.LookupBytes(number) }

// WriteBlock replaces a block at once. Zeros fill it up.
func (m *Maps) WriteBlock(number uint64, data []byte) error {
	if len(data) > BlockBytes {
		return fmt.Errorf("a block of %d bytes is too large", len(data))
	}
	return m.history.Put(number, append(data, make([]byte, BlockBytes-len(data))...))
}

// RemoveBlock removes a block, if it exists.
func (m *Maps) RemoveBlock(number uint64) error {
	return except(ebpf.ErrKeyNotExist, m.history.Delete(number))
}

func keys(m *ebpf.Map) (all []uint64, err error) {
	var key uint64
	for err = m.NextKey(nil, &key); err == nil; err = m.NextKey(key, &key) {
		all = append(all, key)
	}
	return all, except(ebpf.ErrKeyNotExist, err)
}

func except(harmless, err error) error {
	if errors.Is(err, harmless) {
		return nil
	}
	return err
}
