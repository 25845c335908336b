package pump

import (
	"testing"

	"mknet/tests/lab/node"
)

func TestOnOneNode(t *testing.T) {
	node.New(t).Share(t,
		testSegmentedDatagramsKeepTheirBoundaries,
		testAgentAndShimRestart,
		testNextSessionReconfigures,
		testSealedLink,
		testShimEndsWithItsRuntime,
		testShimAttachesAgainWhenItsTunIsGone,
		testReplayChangesNothing,
	)
}
