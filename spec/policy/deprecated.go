package policy

// This file keeps programs of release 0.1 compiling. See spec/old-releases.md.

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"
	"strconv"
)

// Reasons that the eBPF programs do not give.
const (
	NoEndpoint  Reason = 200
	NoSlot      Reason = 201
	NoIdentity  Reason = 203
	FilterPass  Reason = 400
	FilterDrop  Reason = 401
	FilterMatch Reason = 402
)

// Limits of release 0.1.
//
// Deprecated: Use [Rules.Over].
const (
	MaxAddressBounds     = 4096
	MaxAddressSets       = 2048
	MaxPortBounds        = 4096
	MaxPortSets          = 2048
	MaxReferences        = 256
	MaxGroupsPerEndpoint = 16
)

// MaxBytes is the size of a manifest that fits into one call of the API.
const MaxBytes = 900 << 10

// Restore reads stored documents.
//
// Deprecated: Use [Parse].
func Restore(text []byte) ([]Object, error) { return Parse(text) }

// UnmarshalJSON reads a number, or the name that release 0.1 wrote.
func (d *Direction) UnmarshalJSON(text []byte) error {
	for _, named := range Directions {
		if string(text) == strconv.Quote(named.String()) {
			*d = named
			return nil
		}
	}
	return json.Unmarshal(text, (*uint8)(d))
}

// MarshalJSON writes the number.
func (d Direction) MarshalJSON() ([]byte, error) { return json.Marshal(uint8(d)) }

// UnmarshalJSON reads a number, or the object that release 0.1 wrote.
func (r *Reason) UnmarshalJSON(text []byte) error {
	var old struct{ Name string }
	if json.Unmarshal(text, &old) != nil {
		return json.Unmarshal(text, (*uint16)(r))
	}
	for reason, name := range reasonNames { // four reasons had other numbers
		if name == old.Name {
			*r = reason
			return nil
		}
	}
	return json.Unmarshal(text, &struct{ Code *uint16 }{(*uint16)(r)})
}

// MarshalJSON writes the number.
func (r Reason) MarshalJSON() ([]byte, error) { return json.Marshal(uint16(r)) }

// Objects returns the documents, sorted by kind and name.
func (s *Set) Objects() (all []Object) {
	for _, a := range s.attachments {
		all = append(all, a)
	}
	for _, name := range slices.Sorted(maps.Keys(s.acls)) {
		all = append(all, s.acls[name])
	}
	for _, name := range slices.Sorted(maps.Keys(s.groups)) {
		all = append(all, s.groups[name])
	}
	return all
}

// All iterates over Objects.
func (s *Set) All() iter.Seq[Object] { return slices.Values(s.Objects()) }

// NetworkACL returns the document with this name, or nil.
func (s *Set) NetworkACL(name string) *NetworkACL { return s.acls[name] }

// SecurityGroup returns the document with this name, or nil.
func (s *Set) SecurityGroup(name string) *SecurityGroup { return s.groups[name] }

// UnknownPools names the pools of Attachments that are not configured.
//
// Deprecated: Use [Set.Check].
func (s *Set) UnknownPools(pools Pools) error { return s.Check(pools) }

// References returns the groups that the rules name, sorted.
func (rs Rules) References() (groups []string) {
	for _, r := range rs.List {
		groups = append(groups, r.Groups...)
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}

// Size measures rules by the limits of release 0.1.
type Size struct{ Rules, AddressBounds, AddressSets, PortBounds, PortSets, References int }

// Size measures the rules.
//
// Deprecated: Use [Rules.Over].
func (rs Rules) Size() Size {
	a, p := rs.Addresses(), rs.Ports()
	return Size{len(rs.List), len(a.Starts), len(a.Sets), len(p.Starts), len(p.Sets), len(rs.References())}
}

// Over returns a line for each exceeded limit.
func (s Size) Over() (lines []string) {
	check := func(n, limit int, what string) {
		if n > limit {
			lines = append(lines, fmt.Sprintf("has %d %s, at most %d fit", n, what, limit))
		}
	}
	check(s.Rules, MaxRules, "rules")
	check(s.AddressBounds, MaxAddressBounds, "address boundaries")
	check(s.AddressSets, MaxAddressSets, "different sets of rules by address")
	check(s.PortBounds, MaxPortBounds, "port boundaries")
	check(s.PortSets, MaxPortSets, "different sets of rules by port")
	check(s.References, MaxReferences, "referenced security groups")
	return lines
}

// Intervals divide all addresses or port keys. From Starts[i] on, the rules Sets[Set[i]] match.
type Intervals struct {
	Starts []uint32
	Set    []int
	Sets   []RuleSet
}

// RuleSet has one bit for each rule.
type RuleSet []uint64

// PortKey joins protocol and port to one number.
func PortKey(proto uint8, port uint16) uint32 { return uint32(proto)<<16 | uint32(port) }

// Addresses returns the rules by the peer's address.
func (rs Rules) Addresses() Intervals { return rs.intervals(Rule.addressSpans) }

// Ports returns the rules by PortKey.
func (rs Rules) Ports() Intervals { return rs.intervals(Rule.portSpans) }

type span struct{ first, last uint32 }

func (r Rule) addressSpans() (spans []span) {
	for _, p := range r.CIDRs {
		first := binary.BigEndian.Uint32(p.Addr().AsSlice())
		spans = append(spans, span{first, first | math.MaxUint32>>p.Bits()})
	}
	return spans
}

func (r Rule) portSpans() (spans []span) {
	proto := uint8(r.Protocol)
	switch {
	case r.Protocol == AnyProtocol:
		return []span{{0, PortKey(math.MaxUint8, math.MaxUint16)}}
	case len(r.Ports) == 0:
		return []span{{PortKey(proto, 0), PortKey(proto, math.MaxUint16)}}
	}
	for _, p := range r.Ports {
		spans = append(spans, span{PortKey(proto, p.From), PortKey(proto, p.To)})
	}
	return spans
}

func (rs Rules) intervals(spansOf func(Rule) []span) Intervals {
	starts, spans := []uint32{0}, make([][]span, len(rs.List))
	for i, r := range rs.List {
		spans[i] = spansOf(r)
		for _, s := range spans[i] {
			starts = append(starts, s.first, s.last+1) // after the last address it wraps to 0
		}
	}
	slices.Sort(starts)
	out := Intervals{Starts: slices.Compact(starts)}
	for _, start := range out.Starts {
		set := make(RuleSet, (len(rs.List)+63)/64)
		for i := range spans {
			if slices.ContainsFunc(spans[i], func(s span) bool { return s.first <= start && start <= s.last }) {
				set[i/64] |= 1 << (i % 64)
			}
		}
		at := slices.IndexFunc(out.Sets, func(s RuleSet) bool { return slices.Equal(s, set) })
		if at < 0 {
			at, out.Sets = len(out.Sets), append(out.Sets, set)
		}
		out.Set = append(out.Set, at)
	}
	return out
}
