package agent

import (
	"testing"

	"mknet/tests/lab/node"
)

func TestOnOneNode(t *testing.T) {
	node.New(t).Share(t,
		testFirstProcessCompletesAnyRoot,
		testStatusIsThatOfAShell,
		testSignalBeforeTheNetworkIsUp,
		testStatusWaitsForAShim,
		testStoppedAgentDoesNotWaitForAShim,
		testStatusOutlivesTheReaderOfTheLog,
		testNoSignalCrashesTheFirstProcess,
		testLastAnswerArrives,
		testCtrlCOnTheConsole,
		testStartedByTheKernel,
		testBadBootIsExplained,
		testCommandInTheRootOfTheCommandLine,
		testInitOfAnUnchangedImage,
		testAnotherProgramSwitchesTheRoot,
		testChildKeepsItsOwnSettings,
		testDefaultRouteMayLeadNowhere,
		testHostLearnsWhatCannotBeRepaired,
	)
}

func TestOnOneDualStackNode(t *testing.T) {
	node.NewDual(t).Share(t,
		testLinkIsRepairedWithinTheSession,
		testChildMayTurnIPv6Off,
	)
}
