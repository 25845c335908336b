package cli

import (
	"testing"

	"mknet/tests/lab/node"
)

func TestOnOneNodeWithPods(t *testing.T) {
	node.New(t, node.PodPool).Share(t,
		testDoctorSparesAPodWithItsOwnStack,
		testEndpointsAreSortedAndFiltered,
		testReplicasShareAName,
		testEachCommandShowsWhyAChildIsOffline,
	)
}

func TestOnOneDualStackNode(t *testing.T) {
	node.NewDual(t).Share(t,
		testPrintedCommandsShowEachKindOfEndpoint,
		testPrintedCommandsShowTheVerdict,
		testTraceDoesNotGuess,
	)
}

func TestOnOneNode(t *testing.T) {
	node.New(t).Share(t,
		testTheCauseOfAnOfflineChild,
		testAnEmbeddedShimEndsWithoutAReport,
		testTraceRefusesTheFirstHop,
	)
}
