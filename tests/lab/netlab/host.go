package netlab

import (
	"os"
	"testing"

	"mknet/tests/lab/suite"
)

// Inside reports, before Main or Private, whether this process runs in a private host. Do
// downloads and builds only if it does not.
func Inside() bool { return os.Getenv(insideEnv) != "" }

// Snapshot is the state of the private host, see Clean.
type Snapshot map[string]bool

// Missing is suite.Missing.
func Missing(t testing.TB, what error, fix string) {
	t.Helper()
	suite.Missing(t, what, fix)
}
