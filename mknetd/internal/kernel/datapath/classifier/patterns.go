package classifier

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"maps"
	"math"
	"slices"

	"mknet/spec/policy"
)

// Hash returns the hash of a domain pattern, as the resolver computes it for names.
type Hash func(pattern string) uint64

// patterns has the rules of each domain pattern, see datapath/bpf/patterns.h.
type patterns struct {
	keys []uint64 // sorted
	sets []ruleSet
	sums map[uint64]uint32
}

func patternsOf(rules policy.Rules, hash Hash) patterns {
	sets, out := map[uint64]ruleSet{}, patterns{sums: map[uint64]uint32{}}
	add := func(key uint64, rule int) {
		if sets[key] == nil {
			sets[key] = make(ruleSet, words(len(rules.List)))
		}
		sets[key][rule/64] |= 1 << (rule % 64)
	}
	run := 0 // the order of rules matters only where the action changes
	for i, r := range rules.List {
		if i > 0 && r.Action != rules.List[i-1].Action {
			run++
		}
		if r.TLS {
			add(tlsPattern, i)
		}
		for _, d := range r.Domains {
			if d.Address.IsValid() {
				continue // closed, because the resolver would open other addresses
			}
			key := hash(d.Pattern) >> 2 << 1
			if add(key, i); d.Private {
				add(key|1, i)
			}
			out.sums[key] += crc32.ChecksumIEEE(fmt.Appendln(nil, run, r.Action, r.Protocol, r.TLS, r.Ports, d.Private))
		}
	}
	out.keys = slices.Sorted(maps.Keys(sets))
	for _, key := range out.keys {
		out.sets = append(out.sets, sets[key])
	}
	return out
}

// write fills the last part of a table, which has this many places.
func (p patterns) write(part []byte, places int, encode func(ruleSet) uint32) {
	for i := range places {
		binary.LittleEndian.PutUint64(part[8*i:], math.MaxInt64)
	}
	for i, key := range p.keys {
		binary.LittleEndian.PutUint64(part[8*i:], key)
		binary.LittleEndian.PutUint32(part[8*places+4*i:], encode(p.sets[i]))
		binary.LittleEndian.PutUint32(part[12*places+4*i:], p.sums[key])
	}
}
