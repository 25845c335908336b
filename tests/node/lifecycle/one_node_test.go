package lifecycle

import (
	"testing"

	"mknet/tests/lab/node"
)

func TestOnOneNode(t *testing.T) {
	node.New(t).Share(t,
		testDeferredDels,
		testKnownFailures,
		testOlderGenerations,
		testDeviceWithTheNameOfTheInterface,
		testGuestsAddNoNeighbours,
		testFailedProvisionKeepsTheEarlierEndpoint,
	)
}

func TestOnOneDualStackNode(t *testing.T) {
	node.NewDual(t).Share(t,
		testCloneNeedsAddress6ForIPv6,
		testConnectionsOfAParentEnd,
	)
}
