// Package lifecycle tests ADD, CHECK, DEL and GC in every mode, through CNI and the line
// protocol, and across restarts and upgrades.
package lifecycle

import (
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	suite.Package("integration")
	netlab.Main(m)
}
