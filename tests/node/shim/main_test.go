// Package shim tests the contract between mk-shim and a runtime: events, exit codes and the
// package mkshim, with the real mknetd and mk-agent in a private host.
package shim

import (
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	suite.Package("integration")
	netlab.Main(m)
}
