package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"mknet/tests/lab/suite"
)

// dearest is the number of tests that the summary names with their CPU time.
const dearest = 20

// cost is the CPU time of a test with a private host.
type cost struct {
	pkg, test string
	seconds   float64
}

type costs []cost

// costOf succeeds if the event is netlab's line with the CPU time of a test.
func costOf(e event) (found cost, ok bool) {
	found.pkg = strings.TrimPrefix(e.Package, "mknet/")
	_, err := fmt.Sscanf(e.Output, suite.CPUFormat, &found.test, &found.seconds)
	return found, err == nil
}

func (c costs) print(out io.Writer) {
	sorted := slices.SortedFunc(slices.Values(c), func(a, b cost) int { return cmp.Compare(b.seconds, a.seconds) })
	if len(sorted) > 0 {
		fmt.Fprintln(out, "\nThese tests took the most CPU time:")
	}
	for _, one := range sorted[:min(dearest, len(sorted))] {
		fmt.Fprintf(out, "%7.1f s  %s %s\n", one.seconds, one.pkg, one.test)
	}
}
