package summary

import (
	"cmp"
	"maps"
	"math"
	"net/netip"
	"slices"

	"mknet/spec/api"
)

// Row counts the records with one name and verdict.
type Row = api.FlowRow

// The bounds of AddBounded.
const (
	mostBytes = 16 << 20
	mostHeld  = 8192 // connections that wait for a hello before the table ages them

	rowBytes  = 700 // with the maps of its tally, but without texts
	itemBytes = 40  // of a word of ports, and of a port or search domain in the result
)

type rowKey struct {
	endpoint, verdict, direction, name string
	peer                               netip.Addr
	onlySearched                       bool
}

// tally is a row whose ports and search domains are still sets, because a scan makes many of them.
type tally struct {
	Row
	ports    portSet
	searched map[string]bool
}

// Table collects rows. Its zero value is empty.
type Table struct {
	onlyDenied bool // keeps only the lines of Denials
	maxPorts   int  // of a row; 0: all

	rows   map[rowKey]*tally
	hellos Hellos
	bytes  int // an estimate for the rows
}

// NewTable returns an empty table for a request, and the filter for the records that it needs.
func NewTable(req api.FlowSummaryRequest) (*Table, api.FlowRequest) {
	t := &Table{onlyDenied: req.Filter.Verdict == api.FlowDenied, maxPorts: req.MaxPorts}
	if t.onlyDenied { // only the allowed queries show which denials are search domains
		req.Filter.Verdict = ""
	}
	return t, req.Filter
}

// Of returns the rows for these records.
func Of(flows []api.Flow) []Row {
	var t Table
	t.Add(flows)
	return t.Rows()
}

// Add counts a page of records.
func (t *Table) Add(flows []api.Flow) {
	var queries []api.Flow
	for i := range flows {
		switch f := t.hellos.add(&flows[i]); {
		case f == nil:
		case f.Protocol == api.FlowDNS:
			queries = append(queries, *f)
		default:
			t.countFlow(f)
		}
	}
	lines := Group(queries)
	if t.onlyDenied {
		lines = Denials(lines)
	}
	for l := range lines {
		t.countLookup(l)
	}
}

// AddBounded is like Add, but keeps the table small. It returns false if that is impossible without a change of the
// result. The table is useless then.
func (t *Table) AddBounded(flows []api.Flow) bool {
	t.Add(flows)
	if len(t.hellos.held) >= mostHeld {
		for f := range t.hellos.age() {
			t.countFlow(&f)
		}
	}
	return t.bytes <= mostBytes && !t.hellos.unsure
}

// countFlow counts a flow or a loss.
func (t *Table) countFlow(f *api.Flow) {
	if t.onlyDenied && f.Verdict == api.FlowAllowed {
		return
	}
	r := t.rowOf(f)
	if !f.Peer.IsValid() {
		return
	}
	r.Flows++
	protocol := f.Protocol
	if f.TLS {
		protocol = api.FlowTLS
	} else if f.HTTP {
		protocol = api.FlowHTTP
	}
	before := t.bytesOf(&r.ports)
	r.ports.add(protocol, f.Port)
	t.bytes += t.bytesOf(&r.ports) - before
}

func (t *Table) bytesOf(ports *portSet) int {
	return itemBytes * (len(ports.words) + t.shown(ports))
}

// shown returns how many of its ports a row lists.
func (t *Table) shown(ports *portSet) int { return min(ports.count, cmp.Or(t.maxPorts, math.MaxInt)) }

func (t *Table) countLookup(l Line) {
	r := t.rowOf(&l.Flow)
	r.Queries += l.Queries
	for _, suffix := range l.Searched {
		if r.searched == nil {
			r.searched = map[string]bool{}
		}
		if !r.searched[suffix] {
			r.searched[suffix] = true
			t.bytes += 2*itemBytes + len(l.Name) + len(suffix) // the suffix keeps its whole name alive
		}
	}
}

// rowOf returns the row of a record, with its note and its losses added.
func (t *Table) rowOf(f *api.Flow) *tally {
	k := rowKey{f.Endpoint, f.Verdict, f.Direction, f.Name, netip.Addr{}, f.Note == onlySearched}
	if f.Name == "" {
		k.peer = f.Peer
	}
	if f.Note == api.FlowAudited {
		k.verdict = f.Note
	}
	r := t.rows[k]
	if r == nil {
		if t.rows == nil {
			t.rows = map[rowKey]*tally{}
		}
		r = &tally{Row: Row{Endpoint: k.endpoint, Verdict: k.verdict, Direction: k.direction, Name: k.name, Peer: k.peer}}
		t.rows[k] = r
		t.bytes += rowBytes + len(k.endpoint) + len(k.name)
	}
	r.Lost += f.Count
	if f.Note != "" && f.Note != api.FlowAudited {
		r.Notes = include(r.Notes, f.Note)
	}
	return r
}

// Rows returns the rows by endpoint, verdict and name, after the last page.
func (t *Table) Rows() (rows []Row) {
	for _, f := range t.hellos.Rest() {
		t.countFlow(&f)
	}
	for _, r := range t.rows {
		r.Ports = r.ports.first(t.shown(&r.ports))
		r.MorePorts = r.ports.count - len(r.Ports)
		r.Searched = slices.Sorted(maps.Keys(r.searched))
		rows = append(rows, r.Row)
	}
	slices.SortFunc(rows, func(a, b Row) int {
		return cmp.Or(cmp.Compare(a.Endpoint, b.Endpoint), cmp.Compare(a.Verdict, b.Verdict),
			cmp.Compare(a.Direction, b.Direction), a.Peer.Compare(b.Peer),
			cmp.Compare(a.Name, b.Name), slices.Compare(a.Notes, b.Notes))
	})
	return rows
}
