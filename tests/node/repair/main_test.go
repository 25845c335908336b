// Package repair damages a node: its kernel objects, disk, tools and netlink. mknetd must
// report and repair the damage.
package repair

import (
	"fmt"
	"os"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	if os.Getenv(superviseEnv) != "" {
		fmt.Fprintln(os.Stderr, "become the supervised mknetd:", becomeSupervised())
		os.Exit(1)
	}
	suite.Package("integration")
	netlab.Main(m)
}
