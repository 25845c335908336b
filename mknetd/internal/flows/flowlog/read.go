package flowlog

import (
	"container/heap"
	"slices"
	"sort"
	"time"

	"mknet/spec/api"
)

const (
	pageRecords = 4096 // that one page looks at
	fewRecords  = 64   // a page with more gets the memory for all at once
)

// walker goes through the records of one endpoint, and loads each block only when it is due.
type walker struct {
	owner
	blocks []block
	record stored // nil: the next block is not loaded
	rest   []byte
	seq    uint64 // of record, or of the next block
	index  uint64 // of record among those of the endpoint

	expired uint64 // records before the first, if no gap shows them
}

// walkers is a heap by seq.
type walkers []*walker

func (w walkers) Len() int           { return len(w) }
func (w walkers) Less(i, j int) bool { return w[i].seq < w[j].seq }
func (w walkers) Swap(i, j int)      { w[i], w[j] = w[j], w[i] }
func (w *walkers) Push(x any)        { *w = append(*w, x.(*walker)) }
func (w *walkers) Pop() any {
	last := (*w)[len(*w)-1]
	*w = (*w)[:len(*w)-1]
	return last
}

// step moves a walker to its next record or block. It returns false at the end.
func (l *Log) step(w *walker) (bool, error) {
	w.index++
	if w.record == nil {
		data, err := l.readBlock(w.blocks[0].first) // nil if it has expired meanwhile
		if err != nil {
			return false, err
		}
		_, w.rest = cutFrame(data, headBytes)
		w.index, w.blocks = w.blocks[0].before, w.blocks[1:]
	}
	switch w.record, w.rest = cutFrame(w.rest, storedBytes); {
	case w.record != nil:
		w.seq = w.record.seq()
	case len(w.blocks) > 0:
		w.seq = w.blocks[0].first
	default:
		return false, nil
	}
	return true, nil
}

func (l *Log) readBlock(number uint64) ([]byte, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.openLocked(); err != nil {
		return nil, err
	}
	return l.history.kernel.ReadBlock(number)
}

// view is a reader's part of the history at one moment. The reader's position is a seq, or for
// one endpoint the index of a record. Both have no gaps, so a gap counts expired records.
type view struct {
	walkers  walkers
	one      bool
	replicas bool   // the gaps are records of other endpoints
	at, end  uint64 // positions
	endSeq   uint64
	finished bool // no more records will come
	added    <-chan struct{}
}

// viewOf begins at a position in the records of one endpoint, or with id 0 of all. name is
// for replicas.
func (l *Log) viewOf(id uint64, name string, at uint64) (*view, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.drainLocked(); err != nil {
		return nil, err
	}
	h := l.history
	v := &view{one: id != 0 && id != replicas, replicas: id == replicas, at: at, end: h.next, endSeq: h.next, added: l.added}
	walk := func(log *endpointLog, from int) {
		if from < len(log.blocks) {
			v.walkers = append(v.walkers, &walker{owner: log.owner, blocks: slices.Clone(log.blocks[from:]), seq: log.blocks[from].first})
		}
	}
	if v.one {
		log := h.logs[id]
		if log == nil {
			return nil, api.Errorf(api.NotFound, "the flow records of endpoint %016x have expired", id)
		}
		v.end, v.finished = log.records, log.legend == 0
		walk(log, max(0, sort.Search(len(log.blocks), func(i int) bool { return log.blocks[i].before > at })-1))
		return v, nil
	}
	if at < h.base || at > h.next { // from another boot
		v.at = h.base
	}
	if v.replicas {
		v.walkReplicas(h, name)
	} else {
		for _, log := range h.logs {
			walk(log, sort.Search(len(log.blocks), func(i int) bool { return log.blocks[i].last >= v.at }))
		}
	}
	heap.Init(&v.walkers)
	return v, nil
}

// filter selects records.
type filter struct {
	since time.Time // read does not even decode an earlier record
	match func(*api.Flow) bool
}

// read appends the wanted records of the next page to flows, and advances the view.
func (l *Log) read(v *view, wanted filter, flows []api.Flow) ([]api.Flow, error) {
	add := func(f api.Flow) {
		if len(flows) == fewRecords {
			flows = slices.Grow(flows, int(min(v.end-v.at, pageRecords-fewRecords)))
		}
		flows = append(flows, f)
		last := &flows[len(flows)-1] // &f would cost an allocation for each record
		if last.Time.Before(wanted.since) || !wanted.match(last) {
			flows = flows[:len(flows)-1]
		}
	}
	for seen := 0; v.at < v.end && seen < pageRecords; {
		if len(v.walkers) == 0 || v.walkers[0].seq >= v.endSeq {
			if !v.replicas {
				add(expired(v.end-v.at, v.endSeq, time.Now().UTC()))
			}
			v.at = v.end
			break
		}
		w := v.walkers[0]
		position := w.seq
		if v.one {
			position = w.index
		}
		if w.record != nil && position >= v.at {
			if w.expired > 0 {
				f := expired(w.expired, w.seq, w.record.time())
				f.Endpoint, f.Generation, f.Address, w.expired = w.name(), w.generation, w.address, 0
				add(f)
			} else if position > v.at && !v.replicas {
				add(expired(position-v.at, w.seq, w.record.time()))
			}
			if !w.record.time().Before(wanted.since) {
				add(w.record.flow(&w.owner))
			}
			v.at = position + 1
			seen++
		}
		if more, err := l.step(w); err != nil {
			return nil, err
		} else if more {
			heap.Fix(&v.walkers, 0)
		} else {
			heap.Pop(&v.walkers)
		}
	}
	return flows, nil
}

func expired(count, beforeSeq uint64, before time.Time) api.Flow {
	return api.Flow{Seq: beforeSeq - 1, Time: before, Verdict: api.FlowsLost, Note: api.FlowsExpired, Count: count}
}
