package shim

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func TestChildFollowsTheHostsDNS(t *testing.T) {
	n := node.New(t)
	setServer := func(address string) {
		netlab.Must(t, os.WriteFile("/etc/resolv.conf", []byte("nameserver "+address+"\n"), 0o644))
	}
	setServer("192.0.2.1")
	g := newGuest(t, n, "c1")
	g.boot(t)
	s := g.startShim(t)
	s.waitFor(t, "connected")
	before := len(s.events(t))

	setServer("192.0.2.2")
	netlab.Eventually(t, node.Patience, func() error {
		if text, _ := os.ReadFile(g.dir + "/resolv.conf"); !strings.Contains(string(text), "192.0.2.2") {
			return fmt.Errorf("the child's resolv.conf has %q", text)
		}
		return nil
	})
	s.waitFor(t, "connected")
	g.waitOnline(t)
	if got := fmt.Sprint(s.events(t)[before:]); got != "[connecting connected]" {
		t.Errorf("the events are %s, want one new session and no outage", got)
	}
}
