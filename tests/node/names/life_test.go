package names

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

func TestWithoutResolverNothingOpens(t *testing.T) {
	l := newLab(t)
	l.set("site.test", "203.0.113.1")
	netlab.Must(t, l.resolver.Stop())
	if _, err := os.Stat(l.Socket + ".names"); err == nil {
		t.Error("the resolver has left its socket")
	}
	l.DoctorSilent(t)
	b := l.box(t, to("site.test", 80))
	staysSilent(t, b.dial("udp", server), "site.test", askServer(t, server))
	if err := netlab.ProbeTCP(b.Namespace, netip.Addr{}, server); !errors.Is(err, netlab.ErrDropped) {
		t.Errorf("DNS over TCP: %v, want a drop", err)
	}
	b.isRefused(80, "203.0.113.1")
	l.DoctorNames(t, "the DNS proxy does not run", b.Name, "mknetd names")

	l.resolver = l.StartNamesAsUnit(t)
	b.resolves("site.test")
	b.reaches(80, "203.0.113.1")
	if status := statusOf(l.worker(t, 0)); !strings.Contains(status, "CapPrm:\t0000000000000000") {
		t.Errorf("the worker has capabilities:\n%s", status)
	}
	l.DoctorSilent(t)

	l.resolver.Kill()
	b.reaches(80, "203.0.113.1")
	l.resolver = l.StartNames(t)
	b.resolves("site.test")

	// A purge replaces all maps under the running resolver.
	old := l.worker(t, 0)
	l.Stop(t)
	netlab.Run(t, l.Daemon, "purge", "--yes", "--config", l.Config)
	l.Start(t)
	b = l.box(t, to("site.test", 80))
	l.worker(t, old)
	b.resolves("site.test")
	b.reaches(80, "203.0.113.1")
}

func TestUpgradeLosesNoQuery(t *testing.T) {
	suite.Slow(t)
	inEachFamily(t, testUpgrade)
}

func testUpgrade(t *testing.T, l *lab) {
	l.set("*.test", "203.0.113.1")
	kind := map[netlab.Family]dns.Type{netlab.IPv4: dns.TypeA, netlab.IPv6: dns.TypeAAAA}[l.family]
	l.handle("slow.test", func(_, _ *dns.Message) bool { time.Sleep(200 * time.Millisecond); return true })
	b := l.box(t, to("*.test", 80))
	var clients sync.WaitGroup
	done := make(chan struct{})
	defer clients.Wait()
	defer close(done)
	for _, name := range []string{"slow.test", "fast.test"} {
		conn := b.dial("udp", server)
		clients.Go(func() {
			for {
				if got, err := netlab.AskDNS(conn, netlab.DNSQuery(name, kind)); err != nil || len(got[0].Answers) != 1 {
					t.Errorf("%s: %v, %v", name, got, err)
					return
				}
				select {
				case <-done:
					return
				case <-time.After(3 * time.Millisecond):
				}
			}
		})
	}
	worker := l.worker(t, 0)
	for range 2 {
		l.resolver.Signal(syscall.SIGHUP)
		worker = l.worker(t, worker)
	}

	// A rollout: the first new pod fails, the second one stays.
	failing := l.StartNames(t)
	netlab.Eventually(t, node.Patience, func() error {
		if pids := workersOf(t, l.resolver); len(pids) > 0 {
			return fmt.Errorf("the old resolver still has the workers %v", pids)
		}
		return nil
	})
	netlab.Must(t, failing.Stop())
	l.worker(t, worker)
	old := l.resolver
	l.resolver = l.StartNames(t)
	netlab.Must(t, old.Stop())
	l.DoctorSilent(t)

	good, err := os.ReadFile(l.Config)
	netlab.Must(t, errors.Join(err, os.WriteFile(l.Config, []byte("nammes: {}"), 0o600)))
	defer func() { netlab.Must(t, os.WriteFile(l.Config, good, 0o600)) }()
	l.resolver.Signal(syscall.SIGHUP)
	netlab.Eventually(t, node.Patience, func() error {
		if !strings.Contains(l.NamesLog(), "nammes") {
			return errors.New("the log does not name the wrong key")
		}
		return nil
	})
	if got := b.ask("tcp", queryA("site.test")); len(got.Answers) != 1 {
		t.Errorf("after a refused reload: %v", got)
	}
	b.reaches(80, "203.0.113.1")
}

func TestResolverFollowsResolvConf(t *testing.T) {
	l := newLab(t)
	b := l.box(t, to("*.test", 80))
	for name, cache := range map[string]string{"stub.test": "127.0.0.53", "six.test": "::1"} {
		zone := map[string][]string{name: {"203.0.113.1"}}
		netlab.ServeDNS(t, nil, net.JoinHostPort(cache, "53"), netlab.DNSZone(0, func(name string) []string { return zone[name] }))
		b.gets(dns.RCodeNameError, name)
		netlab.Must(t, os.WriteFile("/etc/resolv.conf", []byte("nameserver "+cache+" # a local cache\n"), 0o644))
		b.soonGets(dns.RCodeSuccess, name)
		if got := b.ask("tcp", queryA(name)); len(got.Answers) != 1 {
			t.Errorf("%s over TCP: %v", cache, got)
		}
	}
	netlab.Must(t, os.WriteFile("/etc/resolv.conf", []byte("nameserver 127.0.0.54\n"), 0o644))
	b.soonGets(dns.RCodeServerFailure, "site.test")
	l.DoctorNames(t, "no DNS server replies", "127.0.0.54")
}
