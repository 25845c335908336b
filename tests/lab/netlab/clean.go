package netlab

import (
	"fmt"
	"os"
	"sort"
	"strings"
	"testing"
	"time"

	"mknet/tests/lab/process"
	"mknet/tests/lab/suite"
)

// Clean compares the private host before and after the test: links, addresses, routes,
// rules, namespaces, iptables rules, tables of traces, files in /run, and open descriptors.
// The test fails if something new is left. Call Clean first, so that its comparison is the
// last cleanup.
func Clean(t testing.TB) {
	t.Helper()
	suite.Root(t)
	before := Take()
	t.Cleanup(func() {
		// The kernel removes some objects in the background, after those of earlier tests.
		var left []string
		if !process.Until(2*time.Minute, func() bool { left = before.Left(); return len(left) == 0 }) {
			t.Errorf("left behind:\n  %s", strings.Join(left, "\n  "))
		}
	})
}

// Take records the current state of the private host, one line for each object.
func Take() Snapshot {
	seen := Snapshot{}
	if err := seen.addNetwork(); err != nil {
		seen["network: "+err.Error()] = true
	}
	for _, save := range []string{"iptables-nft-save", "iptables-legacy-save"} {
		out, err := savedRules(save)
		if err != nil {
			continue // this version of iptables is not installed
		}
		for line := range strings.Lines(out) {
			line = strings.TrimSpace(line)
			switch f := strings.Fields(line); line[:min(1, len(line))] {
			case ":": // a chain; listing a table creates its built-in chains
				if f[1] != "ACCEPT" {
					seen[save+": "+f[0]+" "+f[1]] = true
				}
			case "-": // a rule
				seen[save+": "+line] = true
			}
		}
	}
	for kind, dir := range map[string]string{"netns": namespaceDir, "file": "/run", "socket of a shim": "/run/mk-shim"} {
		entries, _ := os.ReadDir(dir)
		for _, e := range entries {
			if e.Name() != "xtables.lock" && e.Name() != "mk-shim" && e.Name() != "mknetd" && e.Name() != "docker" { // their users share them
				seen[kind+": "+e.Name()] = true
			}
		}
	}
	for _, fd := range descriptors() {
		seen["descriptor: "+fd] = true
	}
	return seen
}

// descriptors returns the names of open files, with a count for equal names. It omits those
// of the Go runtime (epoll, eventfd).
func descriptors() []string {
	count := map[string]int{}
	entries, _ := os.ReadDir("/proc/self/fd")
	for _, e := range entries {
		target, err := os.Readlink("/proc/self/fd/" + e.Name())
		if err != nil || strings.Contains(target, "anon_inode:[event") || strings.HasSuffix(target, "/fd") {
			continue
		}
		if strings.HasPrefix(target, "pipe:") || strings.HasPrefix(target, "socket:") {
			target, _, _ = strings.Cut(target, ":")
		}
		count[target]++
	}
	var names []string
	for name, n := range count {
		for i := range n {
			names = append(names, fmt.Sprintf("%s #%d", name, i+1))
		}
	}
	return names
}

// Left returns everything that is new since s was taken, sorted.
func (s Snapshot) Left() []string {
	var left []string
	for line := range Take() {
		if !s[line] {
			left = append(left, line)
		}
	}
	sort.Strings(left)
	return left
}
