package names

import (
	"fmt"
	"strings"
	"testing"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func (b *box) flows(flags ...string) string {
	return netlab.Run(b.t, b.lab.Daemon, append([]string{"flows", b.Name, "--config", b.lab.Config}, flags...)...)
}

// words puts one space between the words of each line.
func words(text string) (lines string) {
	for line := range strings.Lines(text) {
		lines += strings.Join(strings.Fields(line), " ") + "\n"
	}
	return lines
}

const rate = 50

func TestAuditTrail(t *testing.T) {
	inEachFamily(t, testAuditTrail, fmt.Sprintf("names: {rate: %d}", rate))
}

func testAuditTrail(t *testing.T, l *lab) {
	l.set("*.ok.test", "203.0.113.7")
	l.set("alias.test", "edge.cdn.test")
	l.set("edge.cdn.test", "203.0.113.8")

	l.Run(t, "a policy without rules refuses each name", func(t *testing.T) {
		b := l.box(t)
		b.allow()
		for _, network := range []string{"udp", "tcp"} {
			if got := b.ask(network, queryA("closed.example")).RCode; got != dns.RCodeNameError {
				t.Errorf("%s: %v, want NXDOMAIN", network, got)
			}
		}
		netlab.Contains(t, words(b.flows()), "deny dns "+l.family.Pick("A", "AAAA")+" closed.example endpoint default\n")
		if got := l.queries("closed.example"); len(got) > 0 {
			t.Errorf("the server got %v", got)
		}
	})
	l.Run(t, "each query has a record, and each lookup a line", func(t *testing.T) {
		b := l.box(t, to("*.ok.test", 80), to("*.gone.test", 80), to("alias.test", 80))
		for _, name := range []string{"one.ok.test.lan", "one.ok.test", "one.ok.test", "two.gone.test", "denied.test", "denied.test.lan", "alias.test", "edge.cdn.test"} {
			b.ask("udp", queryA(name))
			b.ask("tcp", netlab.DNSQuery(name, dns.TypeAAAA))
		}
		b.reaches(80, "203.0.113.7")
		left := 0
		for _, f := range l.FlowsOf(t, b.Name) {
			if f.Protocol == api.FlowDNS && f.Verdict == api.FlowAllowed && f.Note != api.FlowNotFound {
				left++
			}
		}
		if got := len(l.queries(".test")); left != got {
			t.Errorf("%d records of allowed queries, but the server got %d", left, got)
		}
		lines := strings.ReplaceAll(words(b.flows()), "AAAA", "A")
		netlab.Contains(t, lines, "allow dns A one.ok.test endpoint egress[0] (also with .lan)\n", "allow dns A two.gone.test endpoint egress[1] (not-found)\n",
			"deny dns A denied.test endpoint default (also with .lan)\n", "allow dns A edge.cdn.test endpoint egress[2] (cname)\n")
		if got := strings.Count(lines, "\n"); got != 6 {
			t.Errorf("five lookups and a connection have %d lines:\n%s", got, lines)
		}
		netlab.Contains(t, words(b.flows("--summary")), "allow one.ok.test 6 1 tcp:80", "deny denied.test 4 0 -")
		netlab.Contains(t, b.flows("--summary", "-o", "json"), `"name":"one.ok.test","queries":6,"flows":1`)
		if got := b.flows("--suggest"); !strings.Contains(got, `"alias.test"`) || strings.Contains(got, "gone.test") || strings.Contains(got, "cdn.test") {
			t.Errorf("want only the names that the job needs:\n%s", got)
		}
	})
	l.Run(t, "audit suggests what the policy lacks", func(t *testing.T) {
		b := l.box(t)
		l.Confine(t, b.Name, "{egressDefault: audit, egress: ["+to("alias.test", 80)+"]}")
		b.resolves("alias.test", "new.ok.test")
		b.reaches(80, "203.0.113.8")
		b.reaches(81, "203.0.113.7")
		netlab.Contains(t, words(b.flows("--summary")), "allow alias.test 1 1 tcp:80", "audit new.ok.test 1 1 tcp:81")
		netlab.Contains(t, b.flows("--suggest"), "\"alias.test\"}\n  protocol: tcp\n  ports: [{port: 80}]", "\"new.ok.test\"}\n  protocol: tcp\n  ports: [{port: 81}]")
	})
	l.Run(t, "queries above the rate are counted", func(t *testing.T) {
		const sent = 20 * rate
		b := l.box(t, to("alias.test", 80))
		conn := b.dial("udp", server)
		for i := range sent {
			packed, err := queryA(fmt.Sprint("n", i, ".test")).Pack()
			netlab.Must(t, err)
			netlab.Must(t, netlab.WriteDNS(conn, packed))
		}
		netlab.Eventually(t, node.Patience, func() error {
			named, dropped := 0, 0
			for _, f := range l.FlowsOf(t, b.Name) {
				if f.Verdict == api.FlowDenied {
					named++
				} else if f.Note == api.FlowsTooFast {
					dropped += int(f.Count)
				}
			}
			if dropped == 0 || named+dropped != sent {
				return fmt.Errorf("of %d queries, %d have a record and %d are counted", sent, named, dropped)
			}
			return nil
		})
		netlab.Contains(t, b.flows(), "exceeded names.rate")
	})
	l.Run(t, "many names share an address", func(t *testing.T) {
		var names []string
		for i := range 30 {
			names = append(names, fmt.Sprint("n", i, ".ok.test"))
		}
		first, second := l.box(t, to("*", 80)), l.box(t)
		first.resolves(names...)
		first.reaches(80, "203.0.113.7")
		suggested := first.flows("--suggest")
		netlab.Contains(t, suggested, "- to:\n  - {domain: \"n29.ok.test\"}\n  protocol: tcp")
		l.Confine(t, second.Name, suggested)
		second.resolves(names...)
		second.reaches(80, "203.0.113.7")

		l.killWorker(t)
		first.resolves(names...)
		for _, kept := range []string{names[0], names[5], names[29]} { // without a new lookup
			first.allow(to(kept, 81))
			first.reaches(81, "203.0.113.7")
			first.isRefused(80, "203.0.113.7")
			l.FlowsOf(t, first.Name) // reads the kernel's records under this policy
		}
		if got := first.flows("--suggest", "--port", "81"); strings.Count(got, "ok.test\"") != 3 {
			t.Errorf("want no name that the policy denied:\n%s", got)
		}
	})
}
