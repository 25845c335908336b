package resolver

import (
	"sync"
	"time"

	"mknet/mknetd/internal/kernel/datapath/flowring"
)

// fullRecords is the number of an endpoint's records in one second among which none is left out.
const fullRecords = 1000

// repeats thins out the flow records of a busy pod. Otherwise its search domains would fill its
// share of the ring in a second, and push a real denial out of the history in a minute.
type repeats struct {
	mu     sync.Mutex
	second int64
	owners map[[16]byte]*recentRecords
}

type recordKey struct {
	name string
	kind uint16
	note flowring.Note
}

// recentRecords are those of one endpoint in this second.
type recentRecords struct {
	count int
	known map[recordKey]int // the size of this map at the key's last record
}

// admit reports whether a query gets a record. After a new name each other name gets one more,
// because a reader needs the rest of that lookup.
func (r *repeats) admit(owner [16]byte, key recordKey, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.second != now.Unix() {
		r.second = now.Unix()
		r.owners = map[[16]byte]*recentRecords{}
	}
	recent := r.owners[owner]
	if recent == nil {
		recent = &recentRecords{known: map[recordKey]int{}}
		r.owners[owner] = recent
	}
	recent.count++
	size := len(recent.known)
	last, known := recent.known[key]
	if !known {
		size++
	}
	recent.known[key] = size
	return last != size || recent.count <= fullRecords
}
