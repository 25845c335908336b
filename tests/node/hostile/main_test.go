package hostile

import (
	"flag"
	"os"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
	"mknet/tests/lab/suite"
)

// On an emulated processor, the verifier would need minutes for a second mknetd.
var inDemo = flag.Bool("in-demo", false, "use the running node of scripts/demo instead of a private host; only for make kernels")

func TestMain(m *testing.M) {
	if flag.Parse(); *inDemo {
		os.Exit(m.Run())
	}
	suite.Package("integration")
	netlab.Main(m)
}

func newCDN(t *testing.T) *sites.CDN {
	if !*inDemo {
		return sites.New(t)
	}
	program := func(name string) string { return netlab.Program(t, name) }
	return sites.Around(t, &node.Node{
		Programs: node.Programs{CNI: program("mk-cni"), Daemon: program("mknetd"), Shim: program("mk-shim"), Agent: program("mk-agent")},
		Internet: &netlab.Namespace{Name: "internet"}, Dir: t.TempDir(), Socket: "/run/mknetd.sock", Config: "/etc/mknetd/config.yaml",
	})
}
