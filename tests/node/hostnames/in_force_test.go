package hostnames

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
)

// wideList covers each address of the proxy.
const wideList = "ok.test:22 10.0.0.0/8:*"

func (c *company) awaitReady(t *testing.T) {
	t.Helper()
	netlab.Eventually(t, node.Patience, func() error {
		_, err := netlab.Try(c.Daemon, "ready", "--config", c.Config)
		return err
	})
}

func (c client) ends(t *testing.T) {
	t.Helper()
	if _, err := c.in.ReadByte(); err == nil || os.IsTimeout(err) {
		t.Errorf("the connection: %v, want its end", err)
	}
}

func TestProxyIsClosedUntilItsChecksAreInForce(t *testing.T) {
	c := newCompany(t, "proxy.corp.test")
	c.serveProxy(t, c.Internet)
	c.awaitReady(t) // no endpoint misses the DNS proxy yet
	w := c.workload(t, "box", wideList)
	isClosed := func(proxy string) {
		t.Helper()
		netlab.MustNotConnect(t, w.Namespace, netlab.At(proxy, proxyPort))
		netlab.Contains(t, c.Command("ready"), "not ready", "the proxy is closed")
		sites.Dial(t, w, "10.200.0.20", 22).Close() // other ports stay open
	}
	isChecked := func(proxy string) {
		t.Helper()
		c.awaitReady(t)
		askProxy(t, w, proxy, "ok.test:22").isWelcome(t)
		askProxy(t, w, proxy, "bad.test:22").isRefused(t)
	}
	isClosed(innerProxy) // after a boot
	c.WantTrace(t, "box", innerProxy+":3128", "no: ", "closed until")
	c.change(func() { c.ignores = func(string) bool { return true } })
	c.resolver = c.StartNames(t)
	isClosed(innerProxy)
	c.change(func() { c.ignores = func(string) bool { return false } })
	isChecked(innerProxy)

	// Until DNS names a second address, that is a server like any other.
	const second, third = "10.200.0.9", "10.200.0.10"
	early := askProxy(t, w, second, "bad.test:22").isWelcome(t)
	c.change(func() { c.zone["proxy.corp.test"] = []string{second} })
	netlab.Eventually(t, node.Patience, func() error {
		_, _ = io.WriteString(early, "hello") // the read reports the reset
		if _, err := http.ReadResponse(early.in, nil); err == nil || os.IsTimeout(err) {
			return errors.New("the unchecked connection is still open")
		}
		return nil
	})
	isChecked(second)

	netlab.Must(t, c.resolver.Stop())
	isClosed(second)
	c.resolver = c.StartNames(t)
	isChecked(innerProxy) // it has not forgotten the earlier address

	c.change(func() { c.zone["next.corp.test"] = []string{third} })
	config, err := os.ReadFile(c.Config)
	netlab.Must(t, err)
	netlab.Must(t, os.WriteFile(c.Config, []byte(strings.Replace(string(config), "proxy.corp", "next.corp", 1)), 0o600))
	c.Stop(t)
	c.Start(t)
	isClosed(third)
	netlab.Must(t, c.resolver.Process.Signal(unix.SIGHUP))
	isChecked(third)
}

func TestLookupsOfTheRelay(t *testing.T) {
	c := newCompany(t, innerProxy)
	c.serveProxy(t, c.Internet)
	c.resolver = c.StartNames(t)
	w := c.workload(t, "box", "*.ok.test:22 wiki:22 !no.ok.test")
	c.awaitReady(t)
	ask := func(target string) client { return askProxy(t, w, innerProxy, target+":22") }
	ignore := func(which func(string) bool) { c.change(func() { c.ignores = which }) }

	t.Run("none for a denied name", func(t *testing.T) {
		ask("no.ok.test").isRefused(t)
		ask("unlisted.test").isRefused(t)
		withoutDNS := c.workload(t, "without-dns", "egress: [{to: [{cidr: 10.0.0.0/8}]}]")
		askProxy(t, withoutDNS, innerProxy, "secret.test:22").isRefused(t)
		ask("api.ok.test").isWelcome(t)
		denied := []string{"no.ok.test", "unlisted.test", "secret.test"}
		if slices.ContainsFunc(denied, c.wasAsked) || !c.wasAsked("api.ok.test") {
			t.Errorf("the DNS server has got queries for %q", c.queries)
		}
	})
	t.Run("names that lead inside at the proxy", func(t *testing.T) {
		ask("wiki").isRefused(t)
		c.change(func() { c.zone["six.ok.test"] = []string{"203.0.113.15", "fd00:99::1"} })
		ask("six.ok.test").isRefused(t)
		netlab.Must(t, unix.Mount(netlab.WriteFile(t, "127.0.1.1 own.ok.test\n"), "/etc/hosts", "", unix.MS_BIND, ""))
		t.Cleanup(func() { netlab.Must(t, unix.Unmount("/etc/hosts", unix.MNT_DETACH)) })
		netlab.Eventually(t, node.Patience, func() error {
			if r, err := http.ReadResponse(ask("own.ok.test").in, nil); err != nil || r.StatusCode != http.StatusForbidden {
				return fmt.Errorf("a name of the host's loopback gets %v, %w", r, err)
			}
			return nil
		})
	})
	t.Run("learning sees that a name is private", func(t *testing.T) {
		learner := c.workload(t, "learner", "ok.test")
		netlab.Run(t, c.Daemon, "policy", "learn", "learner", "--config", c.Config)
		askProxy(t, learner, innerProxy, "wiki.corp.test:22").isWelcome(t)
		netlab.Contains(t, c.Command("flows", "learner", "--suggest"), `"wiki.corp.test", private: true`)
	})
	t.Run("a later denial of an alias", func(t *testing.T) {
		open := ask("alias.ok.test").isWelcome(t)
		netlab.Run(t, c.Daemon, "policy", "deny", "box", "cdn.bad.test", "--config", c.Config)
		open.ends(t)
	})
	t.Run("a server that ignores a name", func(t *testing.T) {
		ignore(func(name string) bool { return name == outerName })
		ask(outerName).isWelcome(t)
		// These tunnels end before the first lookup, or they would see the new address.
		c.change(func() { c.zone[outerName] = []string{"10.200.0.19"} })
		for range 20 {
			ask(outerName).isWelcome(t)
		}
		ignore(func(string) bool { return false })
		netlab.Eventually(t, node.Patience, func() error {
			if r, err := http.ReadResponse(ask(outerName).in, nil); err != nil || r.StatusCode != http.StatusForbidden {
				return fmt.Errorf("the name has a private address now, but gets %v, %w", r, err)
			}
			return nil
		})
	})
	t.Run("a server that is down", func(t *testing.T) {
		ignore(func(string) bool { return true })
		defer ignore(func(string) bool { return false })
		netlab.Contains(t, ask("inside.ok.test").gets(t, http.StatusServiceUnavailable), "DNS servers are down")
		netlab.Contains(t, c.Command("flows", "box", "--name", "inside.ok.test"), "failed")
	})
	t.Run("the relay from before a reload", func(t *testing.T) {
		conn := sites.Dial(t, w, innerProxy, proxyPort)
		starts := strings.Count(c.NamesLog(), "resolving")
		netlab.Must(t, c.resolver.Process.Signal(unix.SIGHUP))
		netlab.Eventually(t, node.Patience, func() error {
			if strings.Count(c.NamesLog(), "resolving") == starts {
				return errors.New("no reload yet")
			}
			return nil
		})
		client{conn.(*net.TCPConn), bufio.NewReader(conn)}.send(t, connectTo(publicTwin+":22")).isWelcome(t)
	})
}

// A resolver that starts during an outage must not take the host for one without DNS.
func TestOutageOfDNSOutlastsTheResolver(t *testing.T) {
	c := newCompany(t, innerProxy)
	c.serveProxy(t, c.Internet)
	c.resolver = c.StartNames(t)
	w := c.workload(t, "box", "*.corp.test:22")
	c.awaitReady(t)
	askProxy(t, w, innerProxy, "wiki.corp.test:22").isRefused(t)
	c.Doctor(t, "names") // it asks the worker for a report
	c.change(func() { c.ignores = func(string) bool { return true } })
	netlab.Must(t, c.resolver.Stop())
	c.resolver = c.StartNames(t)
	c.awaitReady(t)
	askProxy(t, w, innerProxy, "wiki.corp.test:22").gets(t, http.StatusServiceUnavailable)
}

// The proxy would take a link-local address for one of its own link.
func TestTraceFindsNoProxyToALinkLocalAddress(t *testing.T) {
	c := newCompany(t, innerProxy)
	c.serveProxy(t, c.Internet)
	c.StartNames(t)
	c.workload(t, "box", "ok.test")
	c.awaitReady(t)
	c.BootWorkload(t, "tap", "free", nil)
	c.WantTrace(t, "free", mockMetadata+":80", "no: ")
}

func TestAnswersOfTheProxy(t *testing.T) {
	c := newCompany(t, innerProxy)
	c.StartNames(t)
	w := c.workload(t, "box", "ok.test:22")
	c.awaitReady(t)
	w.Rejected(t, "tcp", netlab.At(innerProxy, proxyPort))
	netlab.Contains(t, c.Command("flows", "box"), innerProxy+":3128", "failed")
	if policy := c.Command("flows", "box", "--suggest", "--with-denied"); strings.Contains(policy, innerProxy) {
		t.Errorf("a failed connection needs no rule:\n%s", policy)
	}

	c.serveProxy(t, c.Internet)
	for _, fields := range []string{
		"Content-Length: -1", "Content-Length: 9\r\nTransfer-Encoding: identity", "Content-Length: 1\r\nContent-Length: 2",
		"no field",
	} {
		opening := "HTTP/1.0 200 Connection established\r\n" + fields + "\r\n\r\n"
		c.change(func() { c.opening = opening })
		tunnel := askProxy(t, w, innerProxy, "ok.test:22")
		got := make([]byte, len(opening))
		if _, err := io.ReadFull(tunnel.in, got); err != nil || string(got) != opening {
			t.Fatalf("the client has got %q, %v; want %q", got, err, opening)
		}
		tunnel.send(t, "hello").gets(t, http.StatusOK)
	}
}

func TestTunnelToAResolvedAddress(t *testing.T) {
	l := newLab(t, proxyKey)
	sites.Serve(t, l.Internet, 443, nil)
	l.startProxy(t, "squid")
	b := l.bootBehind(t, "veth", "box", "*.ok.test:80,443")
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		address := sites.Address(f, "ok.test")
		name := fmt.Sprint(strings.ToLower(f.String()), ".ok.test")
		sites.Resolve(t, b.Workload, name)
		tunnel := func(port int) client { return b.toProxy(t, netlab.IPv4).tunnel(t, netlab.At(address, port)) }
		netlab.Must(t, tunnel(443).handshake(name))
		for _, other := range []string{"bad.test", "unresolved.ok.test", ""} {
			if tunnel(443).handshake(other) == nil {
				t.Errorf("a hello for %q has passed", other)
			}
		}
		tunnel(80).works(t, name).send(t, get("bad.test", "/")).isRefused(t)
		b.toProxy(t, f).send(t, get(name, "http://"+netlab.At(address, 80)+"/", password)).isRefused(t)
	})
}

func TestHostIsCheckedAtAPrivateAddress(t *testing.T) {
	c := newCompany(t, innerProxy)
	c.StartNames(t)
	pod := c.BootWorkload(t, "veth", "pod", nil)
	serveSites(t, pod.Namespace)
	serveSites(t, nil)
	c.change(func() { c.zone["pod.corp.test"] = []string{pod.Addr()} })
	w := c.workload(t, "box", "*.corp.test:80/private !hr.corp.test")
	for _, name := range []string{"wiki.corp.test", "pod.corp.test", "host.corp.test"} {
		sites.Resolve(t, w, name)
		conn := sites.Dial(t, w, c.addressesOf(name)[0], 80)
		site := client{conn.(*net.TCPConn), bufio.NewReader(conn)}
		site.send(t, get(name, "/")).gets(t, http.StatusOK)
		site.send(t, get("hr.corp.test", "/")).isRefused(t)
	}
}

func TestJobDoesNotOpenAnUnknownProxy(t *testing.T) {
	c := newCompany(t, "192.0.2.1")
	c.StartNames(t)
	sites.UseDNS(t)
	for _, try := range []struct {
		proxy, flags string
		starts       bool
	}{
		{"proxy.corp.test:3128", "--allow ok.test", true},
		{"proxy.corp.test:3128", "--allow *.corp.test:*/private", false},
		{"proxy.corp.test:3128", "--allow *.corp.test:*", true},
		{"proxy.corp.test:3128", "--allow 10.0.0.0/8:*", false},
		{"proxy.corp.test:3128", "--allow 10.0.0.0/8:* --deny proxy.corp.test", false},
		{"proxy.corp.test:3128", "--allow 10.0.0.0/8:* --deny " + innerProxy + ":3128", true},
		{innerProxy + ":3128", "--audit", true},
		{innerProxy + ":3128", "--audit --deny bad.test", false},
		{"127.0.0.1:3128", "--allow localhost:3128", false},
		{"127.0.0.1:3128", "--allow localhost:5432", true},
		{"cntlm.localhost:3128", "--allow localhost:3128", false},
		{"127.1:3128", "--allow localhost:3128", false},
		{innerProxy, "--allow 10.0.0.0/8:1080", false}, // curl's default port
		{innerProxy, "--allow 10.0.0.0/8:22", true},
	} {
		t.Setenv("https_proxy", "http://"+try.proxy)
		args := append([]string{"run", "--config", c.Config, "--user", "nobody"}, strings.Fields(try.flags)...)
		out, err := netlab.Try(c.Daemon, append(args, "--", "echo", "started")...)
		said := fmt.Sprint(out, err)
		if (err == nil) != try.starts || strings.Contains(said, "would open every site") == try.starts {
			t.Errorf("%s with %s: %s; want starts=%t", try.flags, try.proxy, said, try.starts)
		}
	}
	out, err := netlab.Try(c.Daemon, "child", "run", "kid", "--config", c.Config, "--allow", "10.0.0.0/8:*",
		"--exec", "true", "--env", "https_proxy=http://"+innerProxy+":3128", "--", "true", "guest-cid={cid}", "{cmdline}")
	netlab.Contains(t, fmt.Sprint(out, err), "would open every site")
}
