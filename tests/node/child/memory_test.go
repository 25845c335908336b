package child

import (
	"os/exec"
	"regexp"
	"strconv"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// Two processes of mknetd wait beside each child, and keep the memory of their start.
func TestPackagesTakeLittleMemoryAtTheStart(t *testing.T) {
	suite.Root(t)
	cmd := exec.Command(netlab.Program(t, "mknetd"), "--version")
	cmd.Env = []string{"GODEBUG=inittrace=1"}
	trace, err := cmd.CombinedOutput()
	netlab.Must(t, err)
	total := 0
	for _, line := range regexp.MustCompile(`(?m)^init mknet/.* (\d+) bytes`).FindAllStringSubmatch(string(trace), -1) {
		bytes, err := strconv.Atoi(line[1])
		netlab.Must(t, err)
		total += bytes
		t.Log(line[0])
	}
	const limit = 250_000
	if total == 0 || total > limit {
		t.Errorf("our packages allocate %d bytes, want 1 to %d: use lazyre or sync.OnceValue", total, limit)
	}
}
