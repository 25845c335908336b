// Package pump has the end-to-end tests of the packet pump: mk-shim and mk-agent between a
// node and its children, with restarts, in a private host.
package pump

import (
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	suite.Package("integration")
	netlab.Main(m)
}
