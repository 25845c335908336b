package access

import (
	"testing"

	"mknet/tests/lab/node"
)

func TestOnOneDualStackNode(t *testing.T) {
	node.NewDual(t).Share(t,
		testChainedPlugins,
		testRouteForTheWholePrefix,
		testForeignSourceIsDropped,
		testNATBesideTheSocketsOfTheHost,
		testCloneInheritsNoFlow,
		testSourcePorts,
		testNoPortOutlivesItsEndpoint,
		testProbesFindEveryOpenWay,
	)
}
