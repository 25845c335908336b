package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// counts are of test functions, because nothing tells how many subtests a skipped one has.
type counts struct{ passed, failed, skipped int }

func (c counts) String() string {
	return fmt.Sprintf("%d passed, %d failed, %d skipped", c.passed, c.failed, c.skipped)
}

// report prints each package when it ends, and keeps the failures and the reasons of skips for the last lines.
type report struct {
	out      io.Writer
	running  map[string]*packageResults
	total    counts
	skips    map[string]int
	failures strings.Builder
	costs    costs
}

func newReport(out io.Writer) *report {
	return &report{
		out:     out,
		running: map[string]*packageResults{},
		skips:   map[string]int{},
	}
}

func (r *report) add(e event) {
	if e.Package == "" { // the compiler speaks
		fmt.Fprint(r.out, e.Output)
		return
	}
	if found, ok := costOf(e); ok {
		r.costs = append(r.costs, found)
		return
	}
	if r.running[e.Package] == nil {
		r.running[e.Package] = &packageResults{latest: map[string]*result{}}
	}
	r.running[e.Package].add(e)
	if e.Test == "" && isEnd(e.Action) {
		r.endPackage(e)
	}
}

func (r *report) endPackage(end event) {
	results := r.running[end.Package]
	delete(r.running, end.Package)
	name := strings.TrimPrefix(end.Package, "mknet/")
	c := r.count(name, results.tests)
	if end.Action == "fail" {
		c.failed = max(c.failed, 1) // a package can fail outside its tests
		fmt.Fprintf(&r.failures, "\n=== FAIL: %s\n%s", name, strings.Join(results.output, ""))
	}
	r.total.passed += c.passed
	r.total.failed += c.failed
	r.total.skipped += c.skipped

	switch {
	case c.failed > 0:
		fmt.Fprintf(r.out, "✖  %s (%v)\n", name, c)
	case c.passed > 0 && c.skipped > 0:
		fmt.Fprintf(r.out, "✓  %s (%d passed, %d skipped, %.0f s)\n", name, c.passed, c.skipped, end.Elapsed)
	case c.passed > 0:
		fmt.Fprintf(r.out, "✓  %s (%d passed, %.0f s)\n", name, c.passed, end.Elapsed)
	case c.skipped > 0:
		fmt.Fprintf(r.out, "-  %s (none ran, %d skipped)\n", name, c.skipped)
	}
}

// count counts the tests of a package, and notes their failures and skips. Tests of other targets do not count.
func (r *report) count(name string, tests []*result) (c counts) {
	for _, test := range tests {
		reason := test.whySkipped()
		switch {
		case test.failed():
			c.failed++
			r.noteFailure(name, test)
		case reason != "":
			c.skipped++
			r.skips[reason]++
		case test.hasRun():
			c.passed++
		}
	}
	return c
}

// noteFailure notes the innermost subtests first. Their parents have long logs, and CI may cut the output short.
func (r *report) noteFailure(name string, test *result) {
	parts := test.withSubtests()
	slices.SortStableFunc(parts, func(a, b *result) int { return b.depth() - a.depth() })
	for _, part := range parts {
		if part.failed() {
			fmt.Fprintf(&r.failures, "\n=== FAIL: %s %s\n%s", name, part.name, strings.Join(part.output, ""))
		}
	}
}

// finish prints the last lines, and reports whether the run is a success.
func (r *report) finish() bool {
	for _, unfinished := range slices.Sorted(maps.Keys(r.running)) {
		r.endPackage(event{Action: "fail", Package: unfinished})
	}
	r.costs.print(r.out)
	fmt.Fprintln(r.out, r.failures.String())
	for _, reason := range slices.Sorted(maps.Keys(r.skips)) {
		fmt.Fprintf(r.out, "SKIPPED %d: %s\n", r.skips[reason], reason)
	}
	fmt.Fprintln(r.out, r.total)
	return r.total.failed == 0 && r.total.passed > 0
}
