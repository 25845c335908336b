package firewall

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// lines returns the rules and chains from iptables-save.
func (l *lab) lines() []string {
	l.t.Helper()
	var all []string
	for line := range strings.Lines(family.Run(l.t, host, "iptables-"+l.flavour+"-save")) {
		if strings.HasPrefix(line, "-A") || strings.HasPrefix(line, ":") {
			line, _, _ = strings.Cut(strings.TrimSpace(line), " [")
			all = append(all, line)
		}
	}
	return all
}

func TestNumberOfRules(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour, func(c *Config) {
			c.Metadata = nil
			for _, a := range []string{metadata, "169.254.170.2", "168.63.129.16", "100.100.100.200", "192.0.0.192"} {
				c.Metadata = append(c.Metadata, netip.MustParseAddr(a))
			}
		})
		empty := l.lines()
		if len(empty) > 100 {
			t.Errorf("%d lines without endpoints, want at most 100:\n%s", len(empty), strings.Join(empty, "\n"))
		}
		t.Logf("%d lines without endpoints", len(empty))
		ep := testEndpoint(endpoint.NewGeneration(), 1)
		l.add(ep)
		var own []string
		for _, line := range l.lines() {
			if strings.Contains(line, ep.Generation.String()) {
				own = append(own, line)
			}
		}
		if len(own) == 0 || len(own) > 5 {
			t.Errorf("the rules of one endpoint:\n%s", strings.Join(own, "\n"))
		}
		if err := l.fw.Remove(ctx(t), ep.Generation); err != nil {
			t.Fatal(err)
		}
		if got := l.lines(); !slices.Equal(got, empty) {
			t.Errorf("left behind:\n%s", strings.Join(got, "\n"))
		}
	})
}

// CHECK finds each missing rule, and Add and EnsureShared repair it.
func TestRepair(t *testing.T) {
	suite.Slow(t)
	allFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		ep, other := testEndpoint(endpoint.NewGeneration(), 1), testEndpoint(endpoint.NewGeneration(), 2)
		l.add(ep)
		l.add(other)
		leaf := l.fw.leafRules(ep)
		whole := l.lines()
		for _, damage := range []string{
			"-t filter -F " + ep.Generation.Chain(),
			"-t filter -I " + ep.Generation.Chain() + " 1 -j ACCEPT",
			"-t nat -F " + leaf[1].chain,
			"-t filter -F " + leaf[0].chain,
			"-t filter -F", "-t nat -F", "-t security -F", "-t raw -F",
			"-t security -D MKNET-FROM 2",
			"-t security -I MKNET-NEW 1 -j RETURN",
			"-t security -A MKNET-NEW -j RETURN",
			"-t filter -D INPUT -m devgroup --src-group 0x6d6b0200/0xffffff00 -j MKNET-PASS",
		} {
			l.ipt(strings.Fields(damage)...)
			if got := l.faults(ep, other); len(got) == 0 {
				t.Errorf("iptables %s: CHECK finds nothing", damage)
			}
			l.share()
			l.add(ep)
			l.add(other)
			if got := l.faults(ep, other); len(got) > 0 {
				t.Errorf("iptables %s: not mended: %q", damage, got)
			}
		}
		for _, table := range []string{"filter", "nat", "security", "raw"} {
			l.ipt("-t", table, "-F")
			l.ipt("-t", table, "-X")
		}
		l.share()
		l.add(ep)
		l.add(other)
		if got := l.lines(); !slices.Equal(sorted(got), sorted(whole)) {
			t.Errorf("after all was deleted:\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(whole, "\n"))
		}
		if was := l.share(); was != nil {
			t.Errorf("nothing was wrong, but: %v", was)
		}
	})
}

// A fault in the table security would make mknetd end the connections of children, if it runs without eBPF.
func TestJumpsOfAnOlderReleaseAreReplacedWithoutAFault(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		want := l.lines()
		const add = "-t security -A FORWARD "
		l.rules("-t security -F FORWARD",
			add+devgroup+toChild+"-m conntrack ! --ctstate RELATED,ESTABLISHED -j MKNET-TO",
			add+fromAny+"-m conntrack ! --ctstate ESTABLISHED -j MKNET-FROM",
			add+fromOthers+"! "+toAny+"-m conntrack ! --ctstate RELATED,ESTABLISHED -j MKNET-ROUTE")
		if was := l.share(); was != nil {
			t.Errorf("the old jumps count as faults: %v", was)
		}
		if got := l.lines(); !slices.Equal(got, want) {
			t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
	})
}

func sorted(s []string) []string { return slices.Sorted(slices.Values(s)) }

// A new egress changes a shared rule, but no rules of endpoints.
func TestEgressChanges(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		l.add(testEndpoint(endpoint.NewGeneration(), 1))
		before := l.lines()
		if was, err := l.fw.EnsureShared(ctx(t), Uplinks{Egress: []string{"other0"}}); err != nil || len(was) > 0 {
			t.Fatalf("the new egress counts as a fault: %v, %v", was, err)
		}
		want := strings.ReplaceAll(strings.Join(before, "\n"), "-o "+netlab.UplinkName, "-o other0")
		if got := strings.Join(l.lines(), "\n"); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	})
}

// Tailscale and others write native nft rules into the tables of iptables. iptables
// cannot print these.
func TestNativeRulesOfOthers(t *testing.T) {
	netlab.Clean(t)
	l := newLab(t, "nft")
	first := testEndpoint(endpoint.NewGeneration(), 1)
	l.add(first)
	for _, at := range []string{"filter FORWARD", "filter INPUT", "nat POSTROUTING"} {
		words := strings.Fields(at)
		netlab.Run(t, "nft", "add", "rule", "ip", words[0], words[1], "ct", "state", "new", "counter")
		defer netlab.Run(t, "nft", "flush", "chain", "ip", words[0], words[1])
	}
	if _, err := netlab.Try("iptables-nft", "-S", "FORWARD"); err == nil {
		t.Fatal("iptables prints the chain, so that this test shows nothing")
	}
	next, err := open(ctx(t), l.fw.cfg, "iptables-nft")
	if err != nil {
		t.Fatal(err)
	}
	next.up = l.fw.up
	l.fw = next // a restart
	if was := l.share(); was != nil {
		t.Errorf("nothing was wrong, but: %v", was)
	}
	second := testEndpoint(endpoint.NewGeneration(), 2)
	l.add(second)
	if got := l.faults(first, second); got != nil {
		t.Errorf("faults: %q", got)
	}
	l.ipt("-t", "filter", "-F", "MKNET-FWD")
	if was := l.share(); was == nil {
		t.Error("the loss was not found")
	}
	for _, ep := range []endpoint.Endpoint{first, second} {
		if err := l.fw.Remove(ctx(t), ep.Generation); err != nil {
			t.Error(err)
		}
	}
	if _, err := l.fw.Purge(ctx(t)); err != nil {
		t.Error(err)
	}
}

// If the filter table refuses an ADD, its rules in nat are removed.
func TestHalfAnAddIsUndone(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		before := l.lines()
		// iptables refuses rules that jump to a missing chain.
		l.ipt("-F", "MKNET-PASS")
		for _, base := range []string{"FORWARD", "INPUT"} {
			l.ipt("-F", base)
		}
		l.ipt("-X", "MKNET-PASS")
		ep := testEndpoint(endpoint.NewGeneration(), 1)
		if err := l.fw.Add(ctx(t), ep); err == nil {
			t.Error("the ADD worked")
		}
		for _, line := range l.lines() {
			if strings.Contains(line, ep.Generation.Short()) {
				t.Errorf("left: %s", line)
			}
		}
		l.share()
		if got := l.lines(); !slices.Equal(sorted(got), sorted(before)) {
			t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(before, "\n"))
		}
	})
}

func TestOrphansAndRestart(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		known, orphan := testEndpoint(endpoint.NewGeneration(), 1), testEndpoint(endpoint.NewGeneration(), 1)
		l.add(known)
		l.add(orphan)
		next, err := open(ctx(t), l.fw.cfg, family.Say("iptables-"+flavour))
		if err != nil {
			t.Fatal(err)
		}
		found, err := next.Owners(ctx(t))
		if err != nil || len(found) != 2 || !slices.Contains(found, orphan.Generation) {
			t.Errorf("owners of rules: %v, %v", found, err)
		}
		if err := next.Remove(ctx(t), orphan.Generation); err != nil {
			t.Error(err)
		}
		if faults, err := next.Check(ctx(t), known, orphan); err != nil || len(faults) != 1 || len(faults[orphan.Generation]) == 0 {
			t.Errorf("faults: %v, %v", faults, err)
		}
	})
}

// Parallel calls share commits. A foreign jump to one chain fails none of them.
func TestManyAtOnce(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		empty := l.lines()
		var eps []endpoint.Endpoint
		for i := range 40 {
			eps = append(eps, testEndpoint(endpoint.NewGeneration(), uint32(i*40)))
		}
		bad := testEndpoint(endpoint.NewGeneration(), 1)
		foreign := "-A " + "FORWARD -j " + bad.Generation.Chain()
		var wg sync.WaitGroup
		each := func(f func(ep endpoint.Endpoint) error) {
			for _, ep := range eps {
				wg.Go(func() {
					if err := f(ep); err != nil {
						t.Errorf("endpoint %s: %v", ep.Address, err)
					}
				})
			}
		}
		l.add(bad)
		l.ipt(strings.Fields(foreign)...)
		each(func(ep endpoint.Endpoint) error { return l.fw.Add(ctx(t), ep) })
		wg.Wait()
		if got := l.faults(eps...); got != nil {
			t.Errorf("faults: %q", got)
		}
		each(func(ep endpoint.Endpoint) error { return l.fw.Remove(ctx(t), ep.Generation) })
		wg.Go(func() {
			if err := l.fw.Remove(ctx(t), bad.Generation); err != nil {
				t.Error(err)
			}
		})
		wg.Wait()
		l.ipt("-D", "FORWARD", "-j", bad.Generation.Chain())
		if err := l.fw.Remove(ctx(t), bad.Generation); err != nil {
			t.Error(err)
		}
		if got := l.lines(); !slices.Equal(got, empty) {
			t.Errorf("left behind:\n%s", strings.Join(got, "\n"))
		}
	})
}

// Purge also cleans the unused flavour, and keeps foreign rules.
func TestPurge(t *testing.T) {
	netlab.Clean(t)
	old := newLab(t, "legacy")
	old.ipt("-A", "FORWARD", "-s", "192.0.2.1", "-j", "DROP")
	defer old.ipt("-F", "FORWARD")
	old.add(testEndpoint(endpoint.NewGeneration(), 1))
	fw, err := open(ctx(t), old.fw.cfg, "iptables-nft")
	if err != nil {
		t.Fatal(err)
	}
	if cleaned, err := fw.Purge(ctx(t)); err != nil || fmt.Sprint(cleaned) != "[legacy]" {
		t.Errorf("cleaned %v, %v", cleaned, err)
	}
	left := strings.Join(old.lines(), "\n")
	if strings.Contains(left, "MK") || !strings.Contains(left, "192.0.2.1") {
		t.Errorf("left:\n%s", left)
	}
}

// If another program holds the xtables lock, calls fail after a while. Later calls
// work.
func TestHeldLock(t *testing.T) {
	netlab.Clean(t)
	l := newLab(t, "legacy")
	lock, err := os.OpenFile("/run/xtables.lock", os.O_CREATE|os.O_RDONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	var wg, adds sync.WaitGroup
	for i := range 6 {
		adds.Add(1)
		wg.Go(func() {
			ep := testEndpoint(endpoint.NewGeneration(), uint32(i))
			short, cancel := context.WithTimeout(ctx(t), time.Duration(i+1)*time.Second)
			defer cancel()
			if err := l.fw.Add(short, ep); err == nil {
				t.Error("an ADD worked under the lock")
			}
			adds.Done()
			if err := l.fw.Remove(ctx(t), ep.Generation); err != nil && !errors.Is(err, ErrBusy) {
				t.Error(err)
			}
		})
	}
	adds.Wait() // the last one outlasts the wait of iptables
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_UN); err != nil {
		t.Fatal(err)
	}
	wg.Wait()
	ep := testEndpoint(endpoint.NewGeneration(), 9)
	l.add(ep)
	if got := l.faults(ep); got != nil {
		t.Errorf("faults: %q", got)
	}
}
