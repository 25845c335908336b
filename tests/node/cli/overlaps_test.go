package cli

import (
	"os/exec"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// The prefix of the host's link is the only one that many users know.
func TestConfigCheckWarnsOfTheHostsOwnPrefix(t *testing.T) {
	n := node.Prepare(t, "childPool6: 2001:db8:51::/64", "pools: [{name: pods, prefix: 198.51.100.0/24}]")
	n.AddUplink6(t)
	said, err := exec.Command(n.Daemon, "config", "check", n.Config).CombinedOutput()
	netlab.Must(t, err)
	netlab.Contains(t, string(said), "child pool 2001:db8:51::/64 overlaps address "+netlab.HostAddr6, "pool pods 198.51.100.0/24 overlaps address")
}
