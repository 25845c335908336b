package cluster

import (
	"testing"

	"mknet/mknetd/internal/kernel/tunnel/tunneltest"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	suite.Package("integration")
	netlab.Main(m)
}

// Short names for the fixtures that most tests use.
var (
	here        = tunneltest.Here
	there       = tunneltest.There
	machineWith = tunneltest.NodeWith
	movedTo     = tunneltest.MovedTo
	open        = tunneltest.Listen
)

const (
	podThere  = tunneltest.PodThere
	podThere6 = tunneltest.PodThere6
)
