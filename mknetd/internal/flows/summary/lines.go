// Package summary groups flow records for people. One lookup makes many queries: for both
// families, for each search domain, and for each retry. No grouping hides a name.
package summary

import (
	"cmp"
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

	notFound bool   // the server knows no such name
	refused  []Line // the denied lookups among Searched
}

// onlySearched is the note of a line whose name is denied only with the suffixes in Searched.
const onlySearched = "searched"

// Denials returns the lines of denied and lost records. If an allowed name was denied with some
// search domains, these denials share a line.
func Denials(lines []Line) (kept []Line) {
	for _, l := range lines {
		if l.Verdict != api.FlowAllowed {
			kept = append(kept, l)
			continue
		}
		if l.refused == nil || l.notFound || !strings.Contains(l.Name, ".") { // the program may need the longer name
			kept = append(kept, l.refused...)
			continue
		}
		shared := Line{Flow: l.refused[0].Flow}
		shared.Name, shared.Note = l.Name, onlySearched
		for _, r := range l.refused {
			shared.Queries, shared.Searched = shared.Queries+r.Queries, include(shared.Searched, strings.TrimPrefix(r.Name, l.Name))
		}
		kept = append(kept, shared)
	}
	return kept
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

// Group returns the lines for some records, in their order.
func Group(flows []api.Flow) (lines []Line) {
	latest := map[lookup]int{}
	for _, f := range flows {
		if f.Protocol != api.FlowDNS || f.Verdict == api.FlowsLost {
			lines = append(lines, Line{Flow: f})
			continue
		}
		at, known := latest[lookupOf(f)]
		switch {
		case f.Note == api.FlowNotFound: // the end of a query, and not another one
			if known {
				lines[at].Note, lines[at].notFound = cmp.Or(lines[at].Note, f.Note), true
			}
		case known && f.Time.Sub(lines[at].Time) < repeatTime:
			lines[at].Queries++
		default:
			latest[lookupOf(f)] = len(lines)
			lines = append(lines, Line{Flow: f, Queries: 1})
		}
	}
	return foldSearches(lines)
}

// foldSearches moves a failed lookup into the line of the shortest name that it begins with.
func foldSearches(lines []Line) (kept []Line) {
	places := map[subject][]int{}
	for i, l := range lines {
		if s := lookupOf(l.Flow).subject; l.Queries > 0 {
			places[s] = append(places[s], i)
		}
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
		if l.Queries == 0 || l.Verdict != api.FlowDenied && !l.notFound || l.Searched != nil {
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
func (s *Stream) Next(flows []api.Flow) []Line {
	if len(flows) == 0 {
		return nil
	}
	if s.shown == nil {
		s.shown = map[lookup]time.Time{}
	}
	maps.DeleteFunc(s.shown, func(_ lookup, at time.Time) bool { return flows[0].Time.Sub(at) >= repeatTime })
	return slices.DeleteFunc(Group(flows), func(l Line) bool {
		repeats := l.Queries > 0
		for _, suffix := range append([]string{""}, l.Searched...) {
			key := lookupOf(l.Flow)
			if key.name += suffix; l.Queries > 0 && l.Time.Sub(s.shown[key]) >= repeatTime {
				s.shown[key], repeats = l.Time, false
			}
		}
		return repeats
	})
}
