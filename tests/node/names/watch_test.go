package names

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// exports waits until mknetd's metrics have these lines.
func (l *lab) exports(t *testing.T, lines ...string) {
	t.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", l.Socket)
	}}}
	netlab.Eventually(t, node.Patience, func() error {
		reply, err := client.Get("http://mknetd/metrics")
		netlab.Must(t, err)
		defer reply.Body.Close()
		text, err := io.ReadAll(reply.Body)
		got := slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool { return !strings.HasPrefix(line, "mknet_resolver_") })
		for _, line := range lines {
			if !slices.Contains(got, "mknet_resolver_"+line) {
				return fmt.Errorf("no %q in %q", line, got)
			}
		}
		return err
	})
}

func TestMonitoringSeesTheResolver(t *testing.T) {
	l := newLab(t)
	l.set("*.site.test", "203.0.113.1")
	l.handle("broken.site.test", func(_, r *dns.Message) bool { r.RCode = dns.RCodeServerFailure; return true })
	l.exports(t, "up_bool 1", "endpoints 0")
	b := l.box(t, to("*.site.test", 80))
	b.resolves("a.site.test", "b.site.test")
	b.ask("tcp", queryA("c.site.test"))
	b.gets(dns.RCodeNameError, "other.test")
	b.gets(dns.RCodeServerFailure, "broken.site.test")
	counts := []string{
		"up_bool 1", "endpoints 1", "query_duration_seconds_count 5",
		`queries_total{result="answered"} 3`, `queries_total{result="denied"} 1`, `queries_total{result="failed"} 1`,
	}
	l.exports(t, counts...)
	l.killWorker(t)
	l.exports(t, counts...)
	l.resolver.Kill()
	l.exports(t, "up_bool 0", "endpoints 1")
	l.DoctorNames(t, "the DNS proxy does not run")
}

// The map names_servers decides about the queries of pods with a ClusterNetworkPolicy.
func TestStoppedResolverLeavesNoRedirect(t *testing.T) {
	l := newLab(t)
	l.set("site.test", "203.0.113.1")
	b := l.box(t, to("site.test", 80))
	for _, end := range []func(){func() { netlab.Must(t, l.resolver.Stop()) }, func() { l.resolver.Kill() }} {
		old := l.resolver
		l.resolver = l.StartNames(t)
		if !old.Ended() {
			netlab.Must(t, old.Stop())
		}
		b.gets(dns.RCodeNameError, "leak.test")
		waitForEntries(t, "names_servers", 1)
		end()
		waitForEntries(t, "names_servers", 0)
		l.DoctorNames(t, "the DNS proxy does not run")
		staysSilent(t, b.dial("udp", server), "leak.test", askServer(t, server))
		b.isRefused(80, "203.0.113.1")
	}
	if left := l.queries("leak"); len(left) > 0 {
		t.Errorf("queries of a confined endpoint have left the node: %v", left)
	}
}

func TestDoctorNamesOnlyPresentFaults(t *testing.T) {
	const upstream = "203.0.113.53"
	l := newLab(t, "names: {servers: ["+upstream+"]}")
	b := l.box(t, to("*.test", 80))
	b.gets(dns.RCodeServerFailure, "site.test")
	l.DoctorNames(t, "no DNS server replies", upstream)
	netlab.ServeDNS(t, l.Internet, upstream+":53", l.answer)
	b.gets(dns.RCodeNameError, "site.test")
	l.DoctorSilent(t)

	l.set("huge.test", from("10.200.0.1", 2049)...)
	if got := b.ask("tcp", queryA("huge.test")); got.RCode != dns.RCodeServerFailure {
		t.Errorf("more addresses than can open: %v, want SERVFAIL", got.RCode)
	}
	l.DoctorNames(t, b.Name, "huge.test", "2048 addresses")
	l.set("huge.test", "203.0.113.1")
	b.resolves("huge.test")
	l.DoctorSilent(t)
}
