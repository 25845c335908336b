// Package hosts tests mknetd on different hosts, and while their configuration changes.
package hosts

import (
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	suite.Package("integration")
	netlab.Main(m)
}
