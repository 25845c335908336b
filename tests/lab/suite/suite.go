// Package suite lets a test say what it needs, and which target of the Makefile runs it.
// A test without a marker belongs to `make test`, and so to a plain `go test`.
//
//	func TestX(t *testing.T) {
//		suite.Slow(t) // make integration runs it, instead of make test
//		suite.Root(t) // an ordinary user skips it, and so does go test -short
//
// The markers skip the test at run time, so call them first, and in this order. If you name a test with -run, it runs
// whatever its target is.
package suite

import (
	"cmp"
	"errors"
	"flag"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
)

// Many users have the umask 002. t.TempDir would then be writable by their group, and mknet
// refuses such a directory for its sockets and records.
func init() { syscall.Umask(0o022) }

// Variable is the environment variable that selects tests. Its value is "all", or targets with commas.
const Variable = "MKNET_SUITE"

// CPUFormat is the line with the CPU time of a test. netlab prints it, and tally reads it.
const CPUFormat = "netlab: %s took %f s of CPU time\n"

const (
	usual = "test"
	every = "all"
)

// Selected returns the value of Variable, or what the flags of `go test` ask for.
func Selected() string {
	chosen := usual
	for _, name := range []string{"test.run", "test.fuzz", "test.bench"} {
		if f := flag.Lookup(name); f == nil || f.Value.String() != "" { // a program that is no test has no such flag
			chosen = every
		}
	}
	return cmp.Or(os.Getenv(Variable), chosen)
}

// home is the target of this package's tests without a marker.
var home = usual

// admitted has the names of the top-level tests that a marker has given to the selected target.
var admitted sync.Map

// admit reports whether the test runs, now that it is known to belong to the target.
func admit(t testing.TB, target string) bool {
	name, _, _ := strings.Cut(t.Name(), "/")
	if _, runs := admitted.Load(name); runs {
		return true
	}
	selected := strings.Split(Selected(), ",")
	if !slices.Contains(selected, every) && !slices.Contains(selected, target) {
		return false
	}
	if name == t.Name() {
		admitted.Store(name, true)
		t.Cleanup(func() { admitted.Delete(name) }) // -count runs it again
	}
	return true
}

// RunsElsewhere ends the message of a test that is skipped because it belongs to another target.
const RunsElsewhere = "runs this test, and so does go test -run"

// only skips the test unless its target is selected.
func only(t testing.TB, target string) {
	t.Helper()
	if !admit(t, target) {
		t.Skipf("make %s %s", target, RunsElsewhere)
	}
}

// long is like only, for a test that -short skips.
func long(t testing.TB, target string) {
	t.Helper()
	if testing.Testing() && testing.Short() {
		t.Skip("this test is not short")
	}
	only(t, target)
}

// mustBeFirst fails if another marker has chosen the test's target already.
func mustBeFirst(t testing.TB) {
	t.Helper()
	if _, late := admitted.Load(t.Name()); late {
		t.Fatal("this marker comes too late to have an effect: see the order in package suite")
	}
}

// Slow moves a test to `make integration`. Use it if the test needs seconds of CPU time, or a program that `make test`
// does not install.
func Slow(t testing.TB) {
	t.Helper()
	Target(t, "integration")
}

// Target moves a test to another target, such as a part of `make release`.
func Target(t testing.TB, target string) {
	t.Helper()
	mustBeFirst(t)
	long(t, target)
}

// Quick keeps a test in `make test`, although its Package has another target.
func Quick(t testing.TB) {
	t.Helper()
	mustBeFirst(t)
	only(t, usual)
}

// Package moves the tests that need Root from `make test` to another target. Call it in TestMain.
func Package(target string) { home = target }

// Root ends the test with Missing unless CheckPrivileges passes. The constructors of netlab and node
// call it. These tests are the costly ones, so Root also skips those of other targets.
func Root(t testing.TB) {
	t.Helper()
	long(t, home)
	if err := CheckPrivileges(); err != nil {
		Missing(t, err, "these tests need root on Linux 6.1 or newer; a container needs --privileged")
	}
}

// Needs ends the test with Missing unless all these programs are installed.
func Needs(t testing.TB, programs ...string) {
	t.Helper()
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			Missing(t, errors.New(program+" is missing"), "install it, or run `make setup` as root")
		}
	}
}

// Stories returns the number of seeds that a seeded test plays: MKNET_STORIES, or else the usual one.
func Stories(t testing.TB, usual int) int {
	t.Helper()
	count, err := strconv.Atoi(cmp.Or(os.Getenv("MKNET_STORIES"), strconv.Itoa(usual)))
	if err != nil {
		t.Fatalf("MKNET_STORIES: %v", err)
	}
	return count
}

// IsLong reports whether MKNET_STORIES is set. A test that usually plays some of its cases then plays all.
func IsLong() bool { return os.Getenv("MKNET_STORIES") != "" }

// Required reports whether MKNET_REQUIRE is set. The Makefile sets it after it has installed
// and built all that the tests use. Only `make test` without privileges and outside CI does not.
func Required() bool { return os.Getenv("MKNET_REQUIRE") != "" }

// Missing skips a test that this machine cannot run, and names the fix. If the test is
// Required, it fails instead.
func Missing(t testing.TB, what error, fix string) {
	t.Helper()
	if Required() {
		t.Fatalf("%v: %s", what, fix)
	}
	t.Skipf("%v: %s", what, fix)
}
