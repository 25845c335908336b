// Package access tests who may connect to an endpoint without a policy, and with which
// addresses: NAT, published ports and chained plugins.
package access

import (
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	suite.Package("integration")
	netlab.Main(m)
}
