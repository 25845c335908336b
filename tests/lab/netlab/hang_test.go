package netlab_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// The test runs itself again, and hangs there. TestNoTestFollowsAHungOne is next in that run.
func TestHungTestFailsWithItsStack(t *testing.T) {
	netlab.Contains(t, runHungTests(t), "test timed out", "netlab_test.TestHungTestFailsWithItsStack(")
}

func TestNoTestFollowsAHungOne(t *testing.T) {
	out := runHungTests(t)
	netlab.Contains(t, out, "TestNoTestFollowsAHungOne did not run, because TestHungTestFailsWithItsStack hung")
	if strings.Count(out, "test timed out") != 1 {
		t.Errorf("want one timeout:\n%s", out)
	}
}

// runHungTests returns the output of a run in which both tests of this file would hang.
func runHungTests(t *testing.T) string {
	if os.Getenv("HANG") != "" {
		time.Sleep(time.Hour)
	}
	suite.Root(t)
	cmd := exec.Command("/proc/self/exe", "-test.run=Hung", "-test.parallel=1", "-test.timeout=2s")
	cmd.Env = append(os.Environ(), "HANG=1")
	out, err := cmd.CombinedOutput()
	if err == nil {
		t.Errorf("the run has passed:\n%s", out)
	}
	return string(out)
}
