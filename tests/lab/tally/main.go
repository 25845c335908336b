// Command tally sums up the output of `go test -json`. It prints a line for each package, the tests with the most CPU
// time, the output of each failure, and the number of skipped tests for each reason.
//
// `go test` reports a package as passed even if it has skipped all its tests, and cannot tell a test of another
// target from one that this machine cannot run. tally gives a tick only for a test that has run.
//
// usage: go test -json ... | tally
//
// exit: 0 a test has passed and none has failed, 1 otherwise
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
)

func main() {
	if !sumUp(os.Stdin, os.Stdout) {
		os.Exit(1)
	}
}

// event is a line of `go test -json`, see `go doc cmd/test2json`.
type event struct {
	Action  string
	Package string
	Test    string
	Output  string
	Elapsed float64 // seconds
}

// sumUp reads events until their end, and reports whether the run is a success.
func sumUp(in io.Reader, out io.Writer) bool {
	r := newReport(out)
	lines := bufio.NewReader(in)
	for {
		line, err := lines.ReadBytes('\n')
		var e event
		if json.Unmarshal(line, &e) == nil {
			r.add(e)
		} else {
			fmt.Fprintf(out, "%s", line)
		}
		if err != nil {
			return r.finish()
		}
	}
}
