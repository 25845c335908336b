package main

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"
)

// draw yields up to count usable mutants, each of another site. All sites have the same chance.
func draw(sites []site, seed uint64, count int, usable func(mutant) bool) iter.Seq[mutant] {
	lot := func(s site) uint64 {
		sum := sha256.Sum256(fmt.Appendln(nil, seed, s.key))
		return binary.BigEndian.Uint64(sum[:])
	}
	shuffled := slices.SortedFunc(slices.Values(sites), func(a, b site) int { return cmp.Compare(lot(a), lot(b)) })
	return func(yield func(mutant) bool) {
		drawn := 0
		for _, s := range shuffled {
			m := s.mutants[lot(s)%uint64(len(s.mutants))]
			if !usable(m) {
				continue
			}
			drawn++
			if !yield(m) || drawn == count {
				return
			}
		}
	}
}

// without returns the sites that have none of the mutants.
func without(sites []site, mutants iter.Seq[mutant]) []site {
	rest := slices.Clone(sites)
	for m := range mutants {
		rest = slices.DeleteFunc(rest, func(s site) bool { return slices.Contains(s.mutants, m) })
	}
	return rest
}
