package node

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"

	"mknet/tests/process"
)

// StartNames starts the resolver, and stops it when the test ends. Unless the configuration
// says otherwise, it asks netlab.InternetAddr.
func (n *Node) StartNames(t testing.TB) *process.Process {
	t.Helper()
	starts := func() int { return strings.Count(n.NamesLog(), "resolving") }
	before := starts()
	p, err := process.StartReady(n.Dir+"/names.log", exec.Command(n.Daemon, "names", "--config", n.Config), func() error {
		if starts() == before {
			return errors.New("the resolver has not logged its start")
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if !p.Ended() {
			if err := p.Stop(); err != nil {
				t.Errorf("mknetd names: %v", err)
			}
		}
		showLogs(t, n.Dir+"/names.log")
	})
	return p
}

// NamesLog returns the log of all resolvers of this node.
func (n *Node) NamesLog() string {
	text, _ := os.ReadFile(n.Dir + "/names.log")
	return string(text)
}
