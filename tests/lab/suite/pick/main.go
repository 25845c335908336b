// Pick selects the tests of a target of the Makefile, by the markers of package suite.
//
//	pick packages TARGET DIR...    prints the packages in and below DIR that have such tests
//	pick count TARGET DIR...       prints the number of these tests
//	pick exec TARGET PROGRAM ARG...  runs them in one package, for `go test -exec`
package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"
)

var errUsage = errors.New("usage: pick packages|count TARGET DIR..., or pick exec TARGET PROGRAM [ARG...]")

func main() {
	err := errUsage
	if len(os.Args) > 3 {
		err = run(os.Args[1], os.Args[2], os.Args[3:])
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "pick:", err)
		os.Exit(1)
	}
}

func run(verb, target string, args []string) error {
	if verb == "exec" {
		return execute(target, args)
	}
	all, err := readTrees(args...)
	if err != nil {
		return err
	}
	total, counts := 0, map[string]int{}
	for dir, targets := range all {
		if n := len(targets[target]); n > 0 {
			counts[dir] = n
			total += n
		}
	}
	switch {
	case total == 0:
		return fmt.Errorf("no test belongs to make %s", target)
	case verb == "count":
		fmt.Println(total)
	case verb == "packages":
		for _, dir := range longestFirst(counts) {
			fmt.Println("./" + dir)
		}
	default:
		return errUsage
	}
	return nil
}

// fewButLong are the packages with a test that takes as long as many others.
// The cluster's package is left out: if it runs beside these on two cores, its ADDs can time out.
var fewButLong = []string{"scripts/demo", "tests/node/repair", "tests/slow/conformance", "tests/slow/crash"}

// longestFirst orders packages so that no long one runs alone at the end.
func longestFirst(counts map[string]int) []string {
	cost := func(dir string) int {
		if slices.Contains(fewButLong, dir) {
			return max(600, 20*counts[dir])
		}
		if strings.HasPrefix(dir, "tests/") { // most of these tests start a node
			return 20 * counts[dir]
		}
		return counts[dir]
	}
	return slices.SortedFunc(maps.Keys(counts), func(a, b string) int { return cmp.Or(cost(b)-cost(a), cmp.Compare(a, b)) })
}

// execute becomes the test program. `go test` starts it in the package's directory.
func execute(target string, command []string) error {
	targets, err := readPackage(".")
	if err != nil {
		return err
	}
	only := "-test.run=^(" + strings.Join(targets[target], "|") + ")$"
	return syscall.Exec(command[0], slices.Insert(command, 1, only), os.Environ())
}
