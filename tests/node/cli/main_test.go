// Package cli tests the tools of an operator: metrics, events, `mknetd doctor` and
// `mknetd trace`. It compares them with the kernel.
package cli

import (
	"context"
	"flag"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	suite.Package("integration")
	netlab.Main(m)
}

// within returns a context for the calls of one test.
func within(t testing.TB) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), *patience)
	t.Cleanup(cancel)
	return ctx
}

var patience = flag.Duration("patience", node.Patience, "time for one command; an emulated machine needs more")
