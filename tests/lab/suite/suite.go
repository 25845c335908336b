// Package suite lets a test say what it needs, and which target of the Makefile runs it.
// A test without a marker belongs to `make test`.
//
//	func TestX(t *testing.T) {
//		suite.Slow(t)   // make test-slow runs it, instead of make test
//		suite.Attack(t) // make attack runs it too
//		suite.Root(t)   // an ordinary user skips it
//
// The program pick finds Slow, Sweep, Quick, Attack and Package in the source. So call them in the
// test function itself, not in a helper or a subtest. Root and Missing work anywhere.
package suite

import (
	"errors"
	"os"
	"syscall"
	"testing"
)

// Many users have the umask 002. t.TempDir would then be writable by their group, and mknet
// refuses such a directory for its sockets and records.
func init() { syscall.Umask(0o022) }

// Slow moves a test to `make test-slow`. Use it if the test takes more than about ten seconds.
func Slow(testing.TB) {}

// Sweep moves a test to `make sweep`. Use it if the test restarts mknetd for each of many cases, and so needs
// minutes of CPU time.
func Sweep(testing.TB) {}

// Quick keeps a test in `make test`, although its Package has another target.
func Quick(testing.TB) {}

// Attack adds a test to `make attack`.
func Attack(testing.TB) {}

// Package moves all tests of a package from `make test` to the given targets. Call it in TestMain.
func Package(...string) {}

// Root ends the test with Missing unless root runs it. The constructors of netlab and node
// call it.
func Root(t testing.TB) {
	t.Helper()
	if os.Geteuid() != 0 {
		Missing(t, errors.New("this test needs root"), "run `sudo make test`")
	}
}

// Required reports whether MKNET_REQUIRE is set. The Makefile sets it after it has installed
// and built all that the tests use.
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
