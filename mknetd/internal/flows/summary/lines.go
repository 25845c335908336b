// Package summary groups flow records for people. One lookup makes many queries: for both
// families, for each search domain, and for each retry. No grouping hides a name.
package summary

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

const (
	// repeatTime is how long further queries for a name share the line of the first.
	repeatTime = 30 * time.Second
	// searchTime is the longest distance between a name and the same name with a search domain.
	searchTime = 2 * time.Second
)

// Line is a record, with the later queries that belong to the same lookup.
type Line struct {
	api.Flow
	Queries int
	// Searched are suffixes such as ".corp.example". The endpoint has also asked for the name
	// with each of them, in vain.
	Searched []string

	first    int    // index of the first query among the records
	notFound bool   // the server knows no such name
	refused  []Line // the denied lookups among Searched
}

// onlySearched is the note of a line whose name is denied only with the suffixes in Searched.
const onlySearched = "searched"

// Denials returns the lines of denied and lost records. If an allowed name was denied with some
// search domains, these denials share a line.
func Denials(lines iter.Seq[Line]) iter.Seq[Line] {
	return func(yield func(Line) bool) {
		for l := range lines {
			denials := []Line{l}
			if l.Verdict == api.FlowAllowed {
				denials = l.deniedSearches()
			}
			for _, denial := range denials {
				if !yield(denial) {
					return
				}
			}
		}
	}
}

func (l *Line) deniedSearches() []Line {
	if l.refused == nil || l.notFound || !strings.Contains(l.Name, ".") { // the program may need the longer name
		return l.refused
	}
	shared := Line{Flow: l.refused[0].Flow}
	shared.Name, shared.Note = l.Name, onlySearched
	for _, r := range l.refused {
		shared.Queries += r.Queries
		shared.Searched = include(shared.Searched, strings.TrimPrefix(r.Name, l.Name))
	}
	return []Line{shared}
}

// subject is a name of one endpoint.
type subject struct {
	generation endpoint.Generation
	name       string
}

// lookup is equal for the queries that can share a line.
type lookup struct {
	subject
	verdict, rule, kind string
	trace               bool
}

func lookupOf(f api.Flow) lookup {
	l := lookup{subject{f.Generation, f.Name}, f.Verdict, f.Rule, f.QueryType, f.Trace}
	if l.kind == "AAAA" || l.kind == "HTTPS" { // a program asks for all three before it connects
		l.kind = "A"
	}
	return l
}

// Group yields the lines for some records, in their order. It copies only lookups, because a scan has many flows.
func Group(flows []api.Flow) iter.Seq[Line] {
	return func(yield func(Line) bool) {
		lookups := groupQueries(flows)
		for i := range flows {
			line := Line{Flow: flows[i]}
			if len(lookups) > 0 && lookups[0].first == i {
				line = lookups[0]
				lookups = lookups[1:]
			} else if isQuery(&flows[i]) {
				continue
			}
			if !yield(line) {
				return
			}
		}
	}
}

func isQuery(f *api.Flow) bool { return f.Protocol == api.FlowDNS && f.Verdict != api.FlowsLost }

func groupQueries(flows []api.Flow) (lines []Line) {
	latest := map[lookup]int{}
	hasA := lookupsWithA(flows)
	for i := range flows {
		if !isQuery(&flows[i]) {
			continue
		}
		f := flows[i]
		at, known := latest[lookupOf(f)]
		switch {
		case f.Note == api.FlowNotFound: // the end of a query, and not another one
			if known && (f.QueryType == "A" || !hasA[lookupOf(f)]) {
				lines[at].Note, lines[at].notFound = cmp.Or(lines[at].Note, f.Note), true
			}
		case known && f.Time.Sub(lines[at].Time) < repeatTime:
			lines[at].Queries++
		default:
			latest[lookupOf(f)] = len(lines)
			lines = append(lines, Line{Flow: f, Queries: 1, first: i})
		}
	}
	return foldSearches(lines)
}

// lookupsWithA returns the lookups with a query of the type A. Only that query tells whether their name exists, because
// some servers answer NXDOMAIN for a type that a name lacks.
func lookupsWithA(flows []api.Flow) map[lookup]bool {
	found := map[lookup]bool{}
	for i := range flows {
		if flows[i].QueryType == "A" {
			found[lookupOf(flows[i])] = true
		}
	}
	return found
}

// foldSearches moves a failed lookup into the line of the shortest name that it begins with.
func foldSearches(lines []Line) []Line {
	places := map[subject][]int{}
	for i, l := range lines {
		s := subject{l.Generation, l.Name}
		places[s] = append(places[s], i)
	}
	base := func(l Line) int {
		for end := range len(l.Name) {
			if l.Name[end] != '.' {
				continue
			}
			for _, at := range places[subject{l.Generation, l.Name[:end]}] {
				// A denial must not stand for a query that has left the node.
				b := lines[at]
				if b.Time.Sub(l.Time).Abs() <= searchTime && lookupOf(b.Flow).kind == lookupOf(l.Flow).kind && (l.Verdict == api.FlowDenied || b.Verdict == l.Verdict) {
					return at
				}
			}
		}
		return -1
	}
	folded := make([]bool, len(lines))
	for i, l := range lines {
		if l.Verdict != api.FlowDenied && !l.notFound || l.Searched != nil {
			continue
		}
		if at := base(l); at >= 0 && !folded[at] {
			folded[i], lines[at].Queries = true, lines[at].Queries+l.Queries
			lines[at].Searched = include(lines[at].Searched, strings.TrimPrefix(l.Name, lines[at].Name))
			if l.Verdict == api.FlowDenied {
				lines[at].refused = append(lines[at].refused, l)
			}
		}
	}
	kept := lines[:0]
	for i, l := range lines {
		if !folded[i] {
			kept = append(kept, l)
		}
	}
	return kept
}

// include adds the missing texts to a sorted list.
func include(list []string, texts ...string) []string {
	for _, text := range texts {
		if at, found := slices.BinarySearch(list, text); !found {
			list = slices.Insert(list, at, text)
		}
	}
	return list
}

// Stream groups records that come in pages. Its zero value is ready.
type Stream struct{ shown map[lookup]time.Time }

// Next is like Group, but leaves out the lookups that an earlier page has just shown.
func (s *Stream) Next(flows []api.Flow) iter.Seq[Line] {
	if s.shown == nil {
		s.shown = map[lookup]time.Time{}
	}
	if len(flows) > 0 {
		maps.DeleteFunc(s.shown, func(_ lookup, at time.Time) bool { return flows[0].Time.Sub(at) >= repeatTime })
	}
	return func(yield func(Line) bool) {
		for l := range Group(flows) {
			isNew := l.Queries == 0 || s.markShown(l)
			if isNew && !yield(l) {
				return
			}
		}
	}
}

// markShown notes the names of a lookup. It returns false if each of them was just shown.
func (s *Stream) markShown(l Line) (isNew bool) {
	for _, suffix := range append([]string{""}, l.Searched...) {
		key := lookupOf(l.Flow)
		key.name += suffix
		if l.Time.Sub(s.shown[key]) >= repeatTime {
			s.shown[key] = l.Time
			isNew = true
		}
	}
	return isNew
}
