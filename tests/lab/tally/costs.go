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

// add notes the CPU time, if the event is netlab's line with it.
func (c *costs) add(e event) {
	found := cost{pkg: strings.TrimPrefix(e.Package, "mknet/")}
	if _, err := fmt.Sscanf(e.Output, suite.CPUFormat, &found.test, &found.seconds); err == nil {
		*c = append(*c, found)
	}
}

func (c *costs) print(out io.Writer) {
	sorted := slices.SortedFunc(slices.Values(*c), func(a, b cost) int { return cmp.Compare(b.seconds, a.seconds) })
	if len(sorted) > 0 {
		fmt.Fprintln(out, "\nThese tests took the most CPU time:")
	}
	for _, one := range sorted[:min(dearest, len(sorted))] {
		fmt.Fprintf(out, "%7.1f s  %s %s\n", one.seconds, one.pkg, one.test)
	}
}
