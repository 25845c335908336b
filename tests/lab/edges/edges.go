// Package edges tests tables of address ranges at both ends of each range, and just outside.
package edges

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
)

type span struct{ first, last netip.Addr }

// Check fails the test unless has is true in the ranges, and false beside them. A range is FIRST-LAST or one
// address, so that a test repeats no prefix length of the product. An x stands for ffff up to the end of the address.
func Check(t testing.TB, has func(netip.Addr) bool, ranges ...string) {
	t.Helper()
	var spans []span
	for _, text := range ranges {
		ends := strings.Split(text, "-")
		spans = append(spans, span{parse(ends[0]), parse(ends[len(ends)-1])})
	}
	for _, s := range spans {
		for _, a := range []netip.Addr{s.first.Prev(), s.first, s.last, s.last.Next()} {
			want := slices.ContainsFunc(spans, func(s span) bool { return !a.Less(s.first) && !s.last.Less(a) })
			if a.IsValid() && has(a) != want {
				t.Errorf("%s, at the range from %s to %s: got %t, want %t", a, s.first, s.last, !want, want)
			}
		}
	}
}

func parse(text string) netip.Addr {
	if start, isShort := strings.CutSuffix(text, ":x"); isShort {
		text = start + strings.Repeat(":ffff", 7-strings.Count(start, ":"))
	}
	return netip.MustParseAddr(text)
}
