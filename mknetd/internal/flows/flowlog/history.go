package flowlog

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sort"
	"time"

	"mknet/mknetd/internal/kernel/datapath/flowring"
	"mknet/spec/api"
)

const (
	historyBlocks = 16384 // 64 MiB
	keptDeleted   = 4096  // deleted endpoints
)

// A block of records has the seq of its first record as its number. These numbers are lower.
const (
	commitBlock = iota // base, next and ring of the history
	fileBlock          // the seq after the last record in the file
	reservedBlocks
)

// history is the index of the blocks. A batch of records counts only after commitBlock has
// its end. So if mknetd is killed, each record is either stored or still in the ring.
type history struct {
	kernel    Kernel
	maxBlocks int

	logs   map[uint64]*endpointLog // by the endpoint's ID
	blocks int
	base   uint64 // seq of the first record; seqs have no gaps
	next   uint64 // seq of the next one
	ring   uint64 // position after the last record from the ring

	committed uint64            // next, as commitBlock has it
	dirty     map[uint64][]byte // blocks that wait for commit
	scratch   []byte
}

// endpointLog is the history of one endpoint.
type endpointLog struct {
	head   // after its last record
	blocks []block
	used   int    // bytes of the last block
	legend uint32 // 0: not recorded now
	exists bool
	counts api.FlowCounts
	endSeq uint64 // next of the history at its DEL; 0 after a restart

	tracedNames []string // only a trace has looked them up
}

type block struct {
	first, last uint64 // seqs
	before      uint64 // earlier records of the endpoint
}

// recency orders deleted endpoints by their last record. One without records lies between
// the records before and after its DEL, so that its name does not mean an earlier endpoint.
func (l *endpointLog) recency() uint64 {
	if len(l.blocks) == 0 {
		return 2 * l.endSeq
	}
	return 2*l.blocks[len(l.blocks)-1].last + 1
}

func loadHistory(k Kernel) (*history, error) {
	// Seqs begin at the time, so that they still grow after a reboot.
	now := uint64(time.Now().UnixMicro())
	h := &history{kernel: k, maxBlocks: historyBlocks, logs: map[uint64]*endpointLog{}, dirty: map[uint64][]byte{}, base: now, next: now}
	state, err := k.ReadBlock(commitBlock)
	if err != nil {
		return nil, err
	}
	if state != nil {
		h.base, h.next, h.ring = order.Uint64(state), order.Uint64(state[8:]), order.Uint64(state[16:])
	}
	numbers, err := k.Blocks()
	slices.Sort(numbers)
	for _, number := range numbers {
		if number >= reservedBlocks {
			err = cmp.Or(err, h.loadBlock(number))
		}
	}
	if err != nil {
		return nil, err
	}
	return h, h.commit()
}

// loadBlock adds a block to the index, and removes the records of an unfinished batch.
func (h *history) loadBlock(number uint64) error {
	data, err := h.kernel.ReadBlock(number)
	if err != nil {
		return err
	}
	first, rest := cutFrame(data, headBytes)
	if first == nil || number < h.base || number >= h.next {
		return h.kernel.RemoveBlock(number)
	}
	l := &endpointLog{head: decodeHead(first)}
	b := block{first: number, before: l.records}
	for {
		l.used = len(data) - len(rest)
		var s stored
		if s, rest = cutFrame(rest, storedBytes); s == nil {
			break
		}
		if s.seq() >= h.next {
			h.dirty[number] = data[:l.used]
			break
		}
		b.last, l.records, l.lost = s.seq(), l.records+1, l.lost+s.lost()
	}
	if earlier := h.logs[l.id()]; earlier != nil {
		l.blocks = earlier.blocks
	}
	l.blocks, h.logs[l.id()] = append(l.blocks, b), l
	h.blocks++
	return nil
}

// add appends a record to the batch.
func (h *history) add(l *endpointLog, r *flowring.Record, rule string, others []string) {
	h.scratch = frame(h.scratch[:0], func(b []byte) []byte { return encodeRecord(b, h.next, r, rule, others) })
	data := h.tail(l, len(h.scratch))
	if data == nil {
		data = frame(make([]byte, 0, flowring.BlockBytes), l.encode)
		l.blocks = append(l.blocks, block{first: h.next, before: l.records})
		h.blocks++
	}
	b := &l.blocks[len(l.blocks)-1]
	h.dirty[b.first] = append(data, h.scratch...)
	b.last, l.used = h.next, len(data)+len(h.scratch)
	l.records++
	l.count(r)
	l.lost += stored(h.scratch[2:]).lost()
	h.next++
}

// tail returns the endpoint's last block, or nil if it has no room or cannot be read.
func (h *history) tail(l *endpointLog, roomBytes int) []byte {
	if len(l.blocks) == 0 || l.used+roomBytes > flowring.BlockBytes {
		return nil
	}
	number := l.blocks[len(l.blocks)-1].first
	if data := h.dirty[number]; data != nil {
		return data
	}
	data, _ := h.kernel.ReadBlock(number)
	return data[:min(l.used, len(data))]
}

// commit stores the batch. After an error, call it again before you read the ring.
func (h *history) commit() error {
	if h.committed == h.next {
		return nil
	}
	for number, data := range h.dirty {
		if err := h.kernel.WriteBlock(number, data); err != nil {
			return fmt.Errorf("store flow records: %w", err)
		}
		delete(h.dirty, number)
	}
	if err := h.kernel.WriteBlock(commitBlock, order.AppendUint64(order.AppendUint64(order.AppendUint64(nil, h.base), h.next), h.ring)); err != nil {
		return fmt.Errorf("store flow records: %w", err)
	}
	h.committed = h.next
	h.kernel.Free(h.ring)
	return h.trim()
}

// trim cuts the longest logs to one length, so that a busy endpoint expires only its own
// records. It frees some more than it must, because it looks at all endpoints.
func (h *history) trim() error {
	if h.blocks <= h.maxBlocks {
		return nil
	}
	length := sort.Search(h.maxBlocks, func(length int) bool {
		sum := 0
		for _, l := range h.logs {
			sum += min(len(l.blocks), length+1)
		}
		return sum > h.maxBlocks-h.maxBlocks/32
	})
	for _, l := range h.logs {
		if err := h.shorten(l, max(length, 1)); err != nil {
			return err
		}
	}
	return nil
}

func (h *history) shorten(l *endpointLog, blocks int) error {
	if len(l.blocks) <= blocks {
		return nil
	}
	for ; len(l.blocks) > blocks; l.blocks = l.blocks[1:] {
		if err := h.kernel.RemoveBlock(l.blocks[0].first); err != nil {
			return fmt.Errorf("expire flow records: %w", err)
		}
		h.blocks--
	}
	l.blocks = slices.Clone(l.blocks) // frees the front
	return nil
}

// forgetDeleted keeps only the latest deleted endpoints.
func (h *history) forgetDeleted() error {
	deleted := slices.DeleteFunc(slices.Collect(maps.Values(h.logs)), func(l *endpointLog) bool { return l.exists })
	slices.SortFunc(deleted, func(a, b *endpointLog) int { return cmp.Compare(b.recency(), a.recency()) })
	for _, l := range deleted[min(len(deleted), keptDeleted):] {
		if err := h.shorten(l, 0); err != nil {
			return err
		}
		delete(h.logs, l.id())
	}
	return nil
}
