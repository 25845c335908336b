// Summary reads the output of `go test -json`. It prints a line for each package, tables,
// the whole output of failed tests, the ten slowest tests, the messages of failed tests once
// more and the number of passed tests. It exits with 1 if a test or a build failed, or if a
// test was skipped.
package main

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
)

type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64
}

func main() {
	slow := flag.Int("slow", 0, "the number of tests that are left to make test-slow sweep")
	flag.Parse()
	if !summarize(os.Stdin, os.Stdout, *slow) {
		os.Exit(1)
	}
}

// summarize reports whether all tests have run and passed.
func summarize(events io.Reader, out io.Writer, slow int) bool {
	start := time.Now()
	output := map[string]string{} // output of running tests, and of packages outside their tests
	count := map[string]int{}
	var slowest []event
	var reasons strings.Builder
	for in := json.NewDecoder(events); in.More(); {
		var e event
		if err := in.Decode(&e); err != nil {
			fmt.Fprintln(os.Stderr, "summary: not the output of go test -json:", err)
			return false
		}
		test, _, subtest := strings.Cut(e.Test, "/")
		name := strings.TrimSuffix(e.Package+" "+test, " ")
		switch {
		case e.Action == "build-output":
			fmt.Fprint(out, e.Output)
		case e.Action == "output" && strings.HasPrefix(e.Output, "| ") && e.Package != "mknet/tests/bench":
			fmt.Fprint(out, e.Output) // a table with results; the trial run of a benchmark has none
		case e.Action == "output":
			output[name] += e.Output
		case e.Action == "skip" && test != "":
			count["skip"]++
			fmt.Fprintf(&reasons, "\n%s %s was skipped:\n%s", e.Package, e.Test, messages(output[name]))
		case subtest || e.Action != "pass" && e.Action != "fail" && e.Action != "skip":
		case test != "":
			count[e.Action]++
			slowest = append(slowest, e)
			if e.Action == "fail" {
				fmt.Fprint(out, output[name])
				count[e.Package]++
				fmt.Fprintf(&reasons, "\n%s failed:\n%s", name, messages(output[name]))
			}
			delete(output, name)
		case e.Action == "fail":
			// If the package has ended, the remaining tests have failed.
			for name, text := range output {
				if strings.HasPrefix(name, e.Package+" ") {
					fmt.Fprint(out, text)
				}
			}
			fmt.Fprint(out, output[name])
			if count[e.Package] == 0 {
				count["fail"]++
			}
		case e.Action == "pass":
			fmt.Fprintf(out, "ok    %6.1f s  %s\n", e.Elapsed, e.Package)
		}
	}

	slices.SortFunc(slowest, func(a, b event) int { return cmp.Compare(b.Elapsed, a.Elapsed) })
	fmt.Fprintln(out, "\nThe slowest tests:")
	for _, e := range slowest[:min(10, len(slowest))] {
		fmt.Fprintf(out, "      %6.1f s  %s %s\n", e.Elapsed, e.Package, e.Test)
	}
	fmt.Fprint(out, reasons.String())
	fmt.Fprintf(out, "\n%d passed, %d failed, %d skipped in %s\n", count["pass"], count["fail"], count["skip"], time.Since(start).Round(time.Second))
	if slow > 0 {
		fmt.Fprintf(out, "make test-slow sweep runs %d more tests\n", slow)
	}
	return count["pass"] > 0 && count["fail"]+count["skip"] == 0
}

var message = regexp.MustCompile(`(?m)^ +\w+\.go:\d+: .{0,400}`)

// messages returns the first lines of a test's last messages. The whole output often ends
// with long logs, and the end of a CI log would not show the reason.
func messages(output string) string {
	found := message.FindAllString(output, -1)
	return strings.Join(found[max(0, len(found)-12):], "\n") + "\n"
}
