package firewall

import (
	"net/netip"
	"strings"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// dyingAt runs a change with an iptables-restore that dies at the first line with the pattern. The tables before
// that line are written.
func (l *lab) dyingAt(t *testing.T, pattern string, change func() error) {
	t.Helper()
	restore := l.fw.restore
	defer func() { l.fw.restore = restore }()
	l.fw.restore = netlab.WriteFile(t, `#!/bin/sh
sed '/`+pattern+`/Q1' >"$0.lines" && exec `+restore+` "$@" <"$0.lines"
`+restore+` "$@" <"$0.lines"
kill -KILL $$`)
	if change() == nil {
		t.Fatalf("iptables dies at %q, and the change has not failed", pattern)
	}
}

func TestFailedChangesAreWrittenAgain(t *testing.T) {
	allFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		ep := testEndpoint(endpoint.NewGeneration(), 1)
		l.add(ep)
		setPorts := func(p Ports) func() error {
			return func() error { return l.fw.SetPorts(ctx(t), p) }
		}
		publish := func(port uint16) func() error {
			to := netip.AddrPortFrom(family.Addr("10.66.0.2"), 80)
			return setPorts(Ports{Forwards: []Mapping{{Port: Port{"tcp", port}, To: to}}})
		}
		setResolver := func(server string) func() error {
			next := ep
			next.DNS.Nameservers = []string{server}
			return func() error { return l.fw.SetResolvers(ctx(t), next) }
		}
		remove := func() error { return l.fw.Remove(ctx(t), ep.Generation) }
		first := family.Pick("192.0.2.53", "2001:db8::53")
		second := family.Pick("192.0.2.54", "2001:db8::54")
		for _, c := range []struct {
			name        string
			change      func() error
			table, text string
			want        bool
		}{
			{"take a port", setPorts(Ports{Taken: []Port{{"udp", 20000}}}), "nat", "--sport 20000 ", true},
			{"free it", setPorts(Ports{}), "nat", "--sport 20000 ", false},
			{"publish the first port", publish(8080), "nat", "--dport 8080 ", true},
			{"publish another", publish(8081), "nat", "--dport 8081 ", true},
			{"close it", setPorts(Ports{}), "nat", "--dport 8081 ", false},
			{"open a resolver", setResolver(first), l.fw.guard, first, true},
			{"replace it", setResolver(second), l.fw.guard, first, false},
			{"remove the last child of a resolver", remove, l.fw.guard, second, false},
		} {
			l.dyingAt(t, `^-[AIDF] `, c.change)
			l.dyingAt(t, `^-[AIDF] MKNET\(-IN\|-MASQ\|_PORTS\)`, c.change) // the retry fails too, at a shared chain
			netlab.Must(t, c.change())
			if rules := l.ipt("-t", c.table, "-S"); strings.Contains(rules, c.text) != c.want {
				t.Errorf("%s: want %q %t after the last try:\n%s", c.name, c.text, c.want, rules)
			}
		}
	})
}

func TestNATComesBeforeTheChainThatAccepts(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		ep := testEndpoint(endpoint.NewGeneration(), 1)
		l.dyingAt(t, "^-[AI] MKNET-POST", func() error { return l.fw.Add(ctx(t), ep) })
		if rules := l.ipt("-S"); strings.Contains(rules, ep.Generation.Chain()) {
			t.Errorf("the child has its chain, but no NAT:\n%s", rules)
		}
		l.add(ep)
		netlab.Contains(t, l.ipt("-S"), ep.Generation.Chain())
	})
}

func TestRefusedChangeIsTriedWithTheKernelsRules(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		ep := testEndpoint(endpoint.NewGeneration(), 1)
		l.add(ep)
		l.ipt("-F")
		netlab.Must(t, l.fw.Remove(ctx(t), ep.Generation))
		if left, err := l.fw.Owners(ctx(t)); err != nil || len(left) > 0 {
			t.Errorf("rules are left for %v (%v)", left, err)
		}
	})
}

// Otherwise it could write its rules after the next mknetd has cleaned up.
func TestIptablesDiesWithMknetd(t *testing.T) {
	suite.Needs(t, "setpriv")
	settings, err := execute(t.Context(), "", "setpriv", "--dump")
	netlab.Must(t, err)
	netlab.Contains(t, settings, "Parent death signal: KILL")
}
