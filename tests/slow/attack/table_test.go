package attack

import (
	"fmt"
	"regexp"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// mknetd undoes each change of its nft table at once, not at the next audit.
func TestChangedTableIsRepaired(t *testing.T) { netlab.EachFamily(t, changedTableIsRepaired) }

func changedTableIsRepaired(t *testing.T, f netlab.Family) {
	n := node.NewIn(t, f, "auditInterval: 1h")
	counts := regexp.MustCompile(`packets \d+ bytes \d+`)
	list := func() string {
		out, _ := netlab.Try("nft", "list", "table", f.Pick("ip", "ip6"), "mknet")
		return counts.ReplaceAllString(out, "")
	}
	want := list()
	for _, change := range []string{
		"nft flush set ip mknet addresses",
		"nft insert rule ip mknet forward accept",
		"nft replace rule ip mknet unpublished handle $(nft -a list chain ip mknet unpublished | awk '/drop/ { h = $NF } END { print h }') accept",
		"nft 'add chain ip mknet input { policy drop; }'",
		"nft 'add table ip mknet { flags dormant; }'",
	} {
		f.Run(t, nil, "sh", "-ec", change)
		netlab.Eventually(t, node.Patience, func() error {
			if got := list(); got != want {
				return fmt.Errorf("after %s:\n%s\nwant:\n%s", change, got, want)
			}
			return nil
		})
	}
	n.DoctorSilent(t)
}
