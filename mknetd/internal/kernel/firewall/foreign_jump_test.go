package firewall

import (
	"slices"
	"strings"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

func TestForeignJumpBlocksNoChange(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		empty := l.lines()
		auditWithoutEndpoints := func() []endpoint.Fault {
			l.share()
			_, removed, err := l.fw.Audit(ctx(t), nil, func(endpoint.Generation) bool { return false })
			netlab.Must(t, err)
			return removed
		}
		ep := testEndpoint(endpoint.NewGeneration(), 1)
		next := testEndpoint(endpoint.NewGeneration(), 1)
		targets := []string{ep.Generation.Chain()}
		for _, h := range l.fw.pathOf(ep) {
			targets = append(targets, h.next)
		}
		for _, target := range targets {
			table := chainIDOf(target).table
			l.add(ep)
			l.ipt("-t", table, "-N", "ACCOUNTING")
			l.ipt("-t", table, "-A", "ACCOUNTING", "-j", target)
			netlab.Must(t, l.fw.Remove(ctx(t), ep.Generation))
			if left := strings.Join(l.lines(), "\n"); strings.Contains(left, ep.Generation.Alias()) {
				t.Errorf("jump to %s: the endpoint still has rules:\n%s", target, left)
			}
			l.add(next)
			if faults := l.faults(next); faults != nil {
				t.Errorf("jump to %s: the next endpoint has faults: %q", target, faults)
			}
			netlab.Must(t, l.fw.Remove(ctx(t), next.Generation))
			if removed := auditWithoutEndpoints(); removed != nil {
				t.Errorf("jump to %s: the audit claims a repair: %v", target, removed)
			}
			netlab.Must(t, l.fw.Trouble())

			l.ipt("-t", table, "-D", "ACCOUNTING", "-j", target)
			l.ipt("-t", table, "-X", "ACCOUNTING")
			auditWithoutEndpoints()
			if got := l.lines(); !slices.Equal(got, empty) {
				t.Errorf("jump to %s: the audit has left:\n%s", target, strings.Join(got, "\n"))
			}
		}
	})
}

func TestForeignJumpBlocksNoPurge(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		ep := testEndpoint(endpoint.NewGeneration(), 1)
		l.add(ep)
		chain := ep.Generation.Chain()
		l.ipt("-N", "ACCOUNTING")
		l.ipt("-A", "ACCOUNTING", "-j", chain)
		_, err := l.fw.Purge(ctx(t))
		netlab.Must(t, err)
		left := slices.DeleteFunc(l.lines(), func(line string) bool { return !strings.Contains(line, "MK") })
		if len(left) != 2 || !strings.Contains(left[0], chain) || !strings.Contains(left[1], chain) {
			t.Errorf("want only the jump and its empty chain, have:\n%s", strings.Join(left, "\n"))
		}
		l.ipt("-F", "ACCOUNTING")
		l.ipt("-X", "ACCOUNTING")
		_, err = l.fw.Purge(ctx(t)) // the lab demands an empty host at the end
		netlab.Must(t, err)
	})
}
