package hostnames

import (
	"bufio"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
	"mknet/tests/lab/suite"
)

const (
	proxyName = "far.proxy.test"
	proxyPort = 3128
	proxyKey  = "proxy: http://" + proxyName + ":3128/"
	password  = "Proxy-Authorization: Basic dXNlcjpzZWNyZXQ="
)

// proxies are scripts that serve every site to user:secret, and write each request to /run/proxy/log.
var proxies = map[string]string{
	"squid": `printf '%s\n' 'http_port 3128' 'pid_filename none' 'cache_log /run/proxy/errors' 'cache deny all' \
		'access_log stdio:/run/proxy/log' 'visible_hostname proxy' 'pinger_enable off' 'max_filedescriptors 4096' \
		'auth_param basic program /usr/lib/squid/basic_fake_auth' 'acl known proxy_auth REQUIRED' \
		'http_access allow known' >$0/conf; exec squid -N -n mknet$$ -f $0/conf`,
	"tinyproxy": `printf '%s\n' 'Port 3128' 'LogLevel Connect' 'BasicAuth user secret' 'MaxClients 2000' \
		'LogFile "/run/proxy/log"' >$0/conf; exec tinyproxy -d -c $0/conf`,
}

// startProxy makes a proxy the only way to the sites.
func (l *lab) startProxy(t *testing.T, name string) {
	suite.Needs(t, name)
	sites.UseDNS(t)
	netlab.Run(t, "mkdir", "-m", "777", "/run/proxy") // squid gives up root
	t.Cleanup(func() { netlab.Must(t, os.RemoveAll("/run/proxy")) })
	l.Internet.Run(t, "nft", `add table inet company; add chain inet company in { type filter hook input priority 0; };
		add rule inet company in iif != lo ip daddr 203.0.113.1 drop;
		add rule inet company in iif != lo ip6 daddr 2001:db8:77::1 drop`)
	l.serve(t, proxies[name], proxyPort)
}

func wantNotInProxyLog(t *testing.T, site string) {
	t.Helper()
	log, err := os.ReadFile("/run/proxy/log")
	if err != nil || !strings.Contains(string(log), "ok.test") || strings.Contains(string(log), site) {
		t.Errorf("the proxy's log must have ok.test, and no %s: %v\n%.2000s", site, err, log)
	}
}

// bootBehind is boot without a lookup.
func (l *lab) bootBehind(t *testing.T, kind, name, list string) *box {
	b := &box{l.BootWorkload(t, kind, name, nil), l, name}
	l.Confine(t, name, list)
	return b
}

func (b *box) toProxy(t *testing.T, f netlab.Family) client {
	t.Helper()
	conn := sites.Dial(t, b.Workload, sites.Address(f, proxyName), proxyPort)
	return client{conn.(*net.TCPConn), bufio.NewReader(conn)}
}

func connectTo(target string, headers ...string) string {
	return "CONNECT" + strings.TrimPrefix(get(target, target, headers...), "GET")
}

func (c client) tunnel(t *testing.T, target string) client {
	t.Helper()
	c.send(t, connectTo(target, password)).head(t, http.StatusOK)
	return c
}

// handshake speaks TLS in a tunnel. The tests do not care for certificates.
func (c client) handshake(name string) error {
	return tls.Client(c.TCPConn, &tls.Config{ServerName: name, InsecureSkipVerify: true}).Handshake()
}

func (b *box) wantFlow(t *testing.T, want string) {
	t.Helper()
	var all []string
	for _, f := range b.lab.FlowsOf(t, b.name) {
		all = append(all, strings.TrimSpace(fmt.Sprintln(f.Verdict, f.Name, f.Port, f.Note)))
	}
	if !slices.Contains(all, want) {
		t.Errorf("no record %q among %q", want, all)
	}
}

// echo serves a port of the sites, and greets first as SSH does.
func (l *lab) echo(t *testing.T, port int) {
	acceptEach(t, l.Internet, port, func(conn net.Conn) {
		carry(conn, io.MultiReader(strings.NewReader("SSH-2.0\n"), conn))
	})
}

func (c client) greeted(t *testing.T) client {
	t.Helper()
	line, err := c.in.ReadString('\n')
	if line != "SSH-2.0\n" {
		t.Fatalf("the greeting is %q, %v", line, err)
	}
	return c
}

func TestRealClientsBehindRealProxies(t *testing.T) {
	l, mirror := newMirror(t, proxyKey)
	buildClients(t, mirror)
	t.Setenv("http_proxy", "http://user:secret@"+proxyName+":3128")
	// Java and Node ignore the variable.
	t.Setenv("JAVA_TOOL_OPTIONS", "-Dhttp.proxyHost="+proxyName+" -Dhttp.proxyPort=3128")
	b := l.bootBehind(t, "veth", "box", "ok.test:80")
	for name := range proxies {
		t.Run(name, func(t *testing.T) {
			l.startProxy(t, name)
			for client := range clients {
				if client == "Node" {
					continue
				}
				b.fetches(t, client, mirror, "http://ok.test")
				if out, _ := b.fetch(t, client, mirror, "http://bad.test"); strings.Contains(out, "hello") {
					t.Errorf("%s has reached bad.test: %s", client, out)
				}
			}
			wantNotInProxyLog(t, "bad.test")
		})
	}
	for _, f := range l.FlowsOf(t, "box") {
		if f.Protocol == api.FlowDNS && f.Name == "ok.test" {
			t.Errorf("a client has needed DNS: %+v", f)
		}
	}
}

func TestJobBehindAProxy(t *testing.T) {
	l := newLab(t, proxyKey)
	l.startProxy(t, "squid")
	run := func(list, script string) string {
		flags := []string{"run", "--config", l.Config, "--user", "nobody", "--fail-on-denial", "--allow", list}
		out, err := netlab.Try(l.Daemon, append(flags, "--", "sh", "-c", script)...)
		return fmt.Sprint(out, err)
	}
	job := func(proxy, site string) string {
		t.Setenv("http_proxy", "http://user:secret@"+proxy)
		t.Setenv("no_proxy", "")
		return run("ok.test:80", "curl -s http://"+site)
	}
	netlab.Contains(t, job(proxyName+":3128", "ok.test"), "site ok.test", "<nil>")
	netlab.Contains(t, job(proxyName+":3128", "bad.test"), "exit status 123", "--allow bad.test:80")
	netlab.Contains(t, job("other.test:8080", "ok.test"), `proxy: ["far.proxy.test:3128","other.test:8080"]`)
	out := job(proxyName+":3129", "ok.test")
	netlab.Contains(t, out, "which mknetd does not know", "If such a server is a proxy, its entry opens every site")
	const loopback = "localhost,127.0.0.1,::1"
	for _, site := range []string{"localhost:8080", "127.0.0.1:8080", "[::1]:8080"} {
		out = job(proxyName+":3128", site)
		if strings.Contains(out, "--allow 203.") || !strings.Contains(out, loopback+" to no_proxy") {
			t.Errorf("no entry cures a request for %s: %s", site, out)
		}
		t.Setenv("no_proxy", loopback)
		out = run("ok.test:80", "curl -s http://"+site)
		if strings.Contains(out, "no_proxy") {
			t.Errorf("the hint does not cure a request for %s: %s", site, out)
		}
	}

	const list = "not-in-dns.test:80"
	const script = "getent hosts not-in-dns.test; curl -s http://not-in-dns.test >/dev/null; exit 1"
	out = run(list, script)
	if strings.Contains(out, "hint:") {
		t.Errorf("the job has asked the proxy, and needs no DNS: %s", out)
	}
	out = run(list, "getent hosts not-in-dns.test; curl -sf http://not-in-dns.test:8080")
	if strings.Contains(out, "DNS server") || !strings.Contains(out, "--allow not-in-dns.test:8080") {
		t.Errorf("the job has asked the proxy for another port, and needs only an entry: %s", out)
	}
	t.Setenv("http_proxy", "")
	netlab.Contains(t, run(list, script), "needs this host's proxy", "http_proxy to http://"+proxyName+":3128,")
}

func TestEachKindBehindAProxy(t *testing.T) {
	l := newLab(t, proxyKey)
	sites.Serve(t, l.Internet, 443, &tls.Config{CurvePreferences: []tls.CurveID{tls.CurveP384}}) // it asks for a retry
	l.startProxy(t, "squid")
	for _, kind := range node.Kinds() {
		l.Run(t, kind, func(t *testing.T) {
			b := l.bootBehind(t, kind, "box", "ok.test 203.0.113.2:3128")
			sites.Resolve(t, b.Workload, proxyName)
			netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
				netlab.Must(t, b.toProxy(t, f).tunnel(t, "ok.test:443").handshake("ok.test"))
				refusal := b.toProxy(t, f).send(t, connectTo("bad.test:443", password)).gets(t, http.StatusForbidden)
				netlab.Contains(t, refusal, "does not allow bad.test:443")
			})
			b.wantFlow(t, "allow ok.test 443")
			b.wantFlow(t, "deny bad.test 443")
			for _, f := range l.FlowsOf(t, "box") {
				if f.Proxied != (f.Protocol == "tcp" && f.Port == 443) {
					t.Errorf("only the requests to the proxy must be marked: %+v", f)
				}
			}
		})
	}
}

func TestTargetsBehindAProxy(t *testing.T) {
	l := newLab(t, proxyKey)
	sites.Serve(t, l.Internet, 443, nil)
	l.echo(t, 22)
	l.startProxy(t, "squid")
	b := l.bootBehind(t, "veth", "box", "ok.test ok.test:22,80 also.test:80,443 *.ok.test !no.ok.test *:25 *:3128 "+
		"203.0.113.1:22 203.0.113.2/31")
	dial := func() client { return b.toProxy(t, netlab.IPv4) }
	t.Run("refusals", func(t *testing.T) {
		for _, target := range []string{
			"no.ok.test:443", "ok.test:23", "ok.test:0443", "ok.test:65979", "ok.test", "ok.test:443/a", "a@ok.test:443",
			"203.0.113.1:443", "203.0.113.9:25", "3405803777:25", "0xcb.0.113.1:25", "localhost:25", "127.0.0.1:25",
			"[::ffff:203.0.113.1]:22", "[2001:db8:77::1]:22", proxyName + ":3128", "203.0.113.2:3128",
		} {
			dial().send(t, connectTo(target, password)).isRefused(t)
		}
		for _, target := range []string{"/", "*", "http://bad.test/", "http://ok.test:81/", "gopher://ok.test/"} {
			dial().send(t, get("ok.test", target, password)).isRefused(t)
		}
		dial().send(t, "SSH-2.0-test\r\n").isRefused(t)
		dial().send(t, "head"+strings.TrimPrefix(get("ok.test", "http://ok.test/", password), "GET")).isRefused(t)
		handedOver := l.bootBehind(t, "veth", "handed-over",
			"egress: [{to: [{domain: ok.test, address: 192.0.2.9}], protocol: tls, ports: [{port: 443}]}]")
		handedOver.toProxy(t, netlab.IPv4).send(t, connectTo("ok.test:443", password)).isRefused(t)
		if log, _ := os.ReadFile("/run/proxy/log"); strings.Contains(string(log), "user") {
			t.Errorf("the proxy has got a request:\n%s", log)
		}
	})
	t.Run("407, and then several sites on one connection", func(t *testing.T) {
		c := dial()
		c.send(t, get("ok.test", "http://ok.test/")).gets(t, http.StatusProxyAuthRequired)
		for _, site := range []string{"ok.test", "also.test", "ok.test"} {
			netlab.Contains(t, c.send(t, get("bad.test", "http://"+site+"/", password)).gets(t, http.StatusOK), "site "+site)
		}
		c.send(t, connectTo("ok.test:443")).gets(t, http.StatusProxyAuthRequired)
		netlab.Must(t, c.tunnel(t, "ok.test:443").handshake("ok.test"))
		l.wantHosts(t, "ok.test", "also.test", "ok.test")
	})
	t.Run("SSH", func(t *testing.T) {
		for _, target := range []string{"ok.test:22", "203.0.113.1:22"} {
			c := dial().tunnel(t, target).greeted(t)
			sites.Carry(t, c, c, []byte("any bytes"))
		}
	})
	t.Run("another name in the tunnel", func(t *testing.T) {
		for _, name := range []string{"bad.test", "also.test", ""} {
			if dial().tunnel(t, "ok.test:443").handshake(name) == nil {
				t.Errorf("a hello for %q has passed", name)
			}
		}
		b.wantFlow(t, "deny bad.test 443 not-listed")
		b.wantFlow(t, "deny ok.test 443 no-name")
		dial().tunnel(t, "ok.test:80").works(t, "ok.test").send(t, get("also.test", "/")).isRefused(t)
		l.wantHosts(t, "ok.test")
	})
	t.Run("another port of the proxy's host", func(t *testing.T) {
		mirror := l.bootBehind(t, "veth", "mirror", proxyName+":22")
		sites.Resolve(t, mirror.Workload, proxyName)
		conn := sites.Dial(t, mirror.Workload, sites.Address(netlab.IPv4, proxyName), 22)
		client{in: bufio.NewReader(conn)}.greeted(t)
	})
	t.Run("trace", func(t *testing.T) {
		headline, _, _ := strings.Cut(l.Command("trace", "box", "ok.test:443"), "\n")
		netlab.Contains(t, headline, "yes: ", "Only a client of the proxy 203.0.113.2:3128", "the direct way fails")
		l.WantTrace(t, "box", "no.ok.test:443", "no: ", "denied by", "no.ok.test:443 is refused")
		l.bootBehind(t, "veth", "short-list", "ok.test")
		l.WantTrace(t, "short-list", "bad.test:443", "no: ", "asks the proxy for bad.test:443 is refused")
		l.bootBehind(t, "veth", "closed", "egress: [{to: [{cidr: 192.0.2.9/32}]}]")
		l.WantTrace(t, "closed", "bad.test:443", "no: ")
		l.ApplyPolicy(t, node.ClosePort82)
		l.BootWorkload(t, "veth", "open", nil)
		l.WantTrace(t, "open", "ok.test:82", "no: ", "acl drop by NetworkACL/", "ok.test:82 is refused")
	})
	t.Run("flows", func(t *testing.T) {
		netlab.Contains(t, l.Command("flows", "box", "--name", "no.ok.test"), "(through the proxy)")
	})
}

func TestNoEntrySkipsTheChecks(t *testing.T) {
	c := newCompany(t, "proxy.corp.test")
	c.serveProxy(t, c.Internet)
	c.StartNames(t)
	for i, list := range []string{
		innerProxy + ":3128/tcp ok.test", "proxy.corp.test:3128/tcp/private", "egress: [{to: [{cidr: 10.0.0.0/8}]}]",
	} {
		askProxy(t, c.workload(t, fmt.Sprint("box", i), list), innerProxy, "bad.test:22").isRefused(t)
	}
	askProxy(t, c.workload(t, "open", "egress: [{protocol: all}]"), innerProxy, "bad.test:22").isWelcome(t)
}

func TestFinalDotInATunnel(t *testing.T) {
	l := newLab(t, proxyKey)
	listener := sites.Listen(t, l.Internet, 443)
	l.startProxy(t, "tinyproxy")
	b := l.bootBehind(t, "veth", "box", "ok.test")
	for name, passes := range map[string]bool{
		"ok.test.": true, "bad.test.": false, "ok.test..": false, "ok.test!": false, "ok.test.bad.": false,
		"book.test.": false,
	} {
		standIn := strings.Repeat("x", len(name)) // crypto/tls would drop the dot
		hello := strings.Replace(string(sites.Hello(standIn)), standIn, name, 1)
		c := b.toProxy(t, netlab.IPv4).tunnel(t, "ok.test.:443")
		server, err := listener.Accept()
		netlab.Must(t, err)
		netlab.Must(t, server.SetDeadline(time.Now().Add(node.Patience)))
		c.send(t, hello)
		got, _ := io.ReadAll(io.LimitReader(server, int64(len(hello)))) // a refusal may reset it
		if (string(got) == hello) != passes {
			t.Errorf("%q: the server has got %d of %d bytes, want passes=%t", name, len(got), len(hello), passes)
		}
		_ = server.Close()
	}
}

func TestSecondHelloInATunnelIsChecked(t *testing.T) {
	l := newLab(t, proxyKey)
	listener := sites.Listen(t, l.Internet, 443)
	l.startProxy(t, "tinyproxy")
	b := l.bootBehind(t, "veth", "box", "ok.test")
	c := b.toProxy(t, netlab.IPv4).tunnel(t, "ok.test:443")
	server, err := listener.Accept()
	netlab.Must(t, err)
	defer server.Close()
	sites.Carry(t, c, server, sites.Hello("ok.test"))
	c.send(t, string(sites.Hello("bad.test")))
	retry := sha256.Sum256([]byte("HelloRetryRequest"))
	_, err = server.Write(append([]byte("\x16\x03\x03\x00\x26\x02\x00\x00\x22\x03\x03"), retry[:]...))
	netlab.Must(t, err)
	netlab.Must(t, server.SetDeadline(time.Now().Add(node.Patience)))
	if got, err := io.ReadAll(server); len(got) > 0 || os.IsTimeout(err) {
		t.Errorf("the server has got %d more bytes, %v; want the end", len(got), err)
	}
}

func TestNoAmbiguousRequestPassesAProxy(t *testing.T) {
	l := &lab{CDN: sites.New(t, proxyKey)}
	l.serve(t, servers["node"], 80)
	open := &box{Workload: l.BootWorkload(t, "veth", "open", nil)}
	b := l.bootBehind(t, "veth", "box", "ok.test:80")
	forms := ambiguous(func(site string) string { return "http://" + site })
	for _, parts := range forms {
		for i, part := range parts {
			parts[i] = strings.Replace(part, "HTTP/1.1\r\n", "HTTP/1.1\r\n"+password+"\r\n", 2)
		}
	}
	forms["early bytes of a failed tunnel"] = []string{
		connectTo("ok.test:80") + get("bad.test", "http://bad.test/", password),
	}
	for name := range proxies {
		t.Run(name, func(t *testing.T) {
			l.startProxy(t, name)
			control := open.toProxy(t, netlab.IPv4).send(t, get("bad.test", "http://bad.test/", password))
			netlab.Contains(t, control.gets(t, http.StatusOK), "page of bad.test")
			if names := leaks(forms, func() client { return b.toProxy(t, netlab.IPv4) }); len(names) > 0 {
				t.Errorf("these forms reach the other site: %q", names)
			}
		})
	}
}

func TestLifeOfTunnels(t *testing.T) {
	l := newLab(t, proxyKey)
	l.echo(t, 22)
	l.startProxy(t, "squid")
	b := l.bootBehind(t, "veth", "box", "ok.test:22 also.test:22")
	revoked := b.toProxy(t, netlab.IPv4).tunnel(t, "also.test:22").greeted(t)
	var open []client
	for range 1000 {
		open = append(open, b.toProxy(t, netlab.IPv4).tunnel(t, "ok.test:22").greeted(t))
	}
	const memoryOfChildren = `for pid in $(cat /proc/$0/task/*/children); do cat /proc/$pid/status; done |
		awk '/^RssAnon/ { sum += $2 } END { print sum }'`
	status := netlab.Shell(t, memoryOfChildren, fmt.Sprint(l.Resolver.Process.Pid))
	if kibibytes, err := strconv.Atoi(strings.TrimSpace(status)); err != nil || kibibytes > 120<<10 {
		t.Errorf("the relay has %d KiB with 1,000 tunnels, want at most 120 MiB: %v", kibibytes, err)
	}
	l.Stop(t)
	b.toProxy(t, netlab.IPv4).send(t, connectTo("bad.test:22", password)).isRefused(t)
	l.Start(t)
	netlab.Must(t, revoked.SetDeadline(time.Now().Add(3*node.Patience)))
	sites.Carry(t, revoked, revoked, []byte("before"))
	b.policy(t, "revoke", "also.test:22")
	if _, err := revoked.in.ReadByte(); err == nil || os.IsTimeout(err) {
		t.Errorf("the revoked tunnel: %v, want a reset", err)
	}
	b.wantFlow(t, "deny also.test 22")
	for _, c := range open {
		netlab.Must(t, c.SetDeadline(time.Now().Add(node.Patience)))
		sites.Carry(t, c, c, []byte("after"))
	}
}

func TestModesBehindAProxy(t *testing.T) {
	l := newLab(t, proxyKey)
	sites.Serve(t, l.Internet, 443, nil)
	l.echo(t, 22)
	l.startProxy(t, "tinyproxy")
	refused := func(b *box, target string) {
		b.toProxy(t, netlab.IPv4).send(t, connectTo(target, password)).isRefused(t)
	}
	work := func(b *box) {
		netlab.Must(t, b.toProxy(t, netlab.IPv4).tunnel(t, "ok.test:443").handshake("ok.test"))
		b.toProxy(t, netlab.IPv4).tunnel(t, "git.test:22").greeted(t)
		b.toProxy(t, netlab.IPv4).send(t, get("web.test", "http://web.test/", password)).gets(t, http.StatusOK)
	}
	b := l.bootBehind(t, "veth", "auditor", "other.test !bad.test")
	b.policy(t, "audit")
	work(b)
	b.wantFlow(t, "allow ok.test 443 audit")
	refused(b, "bad.test:443")

	b = l.bootBehind(t, "veth", "learner", "egressDefault: reject")
	sites.Resolve(t, b.Workload, proxyName)
	refused(b, "ok.test:443")
	b.policy(t, "learn")
	work(b)
	netlab.Contains(t, netlab.Shell(t, `"$@" 2>&1`, "sh", l.Daemon, "policy", "enforce", "learner", "--config", l.Config),
		"checks no site's name for git.test:22")
	list := netlab.Run(t, l.Daemon, "policy", "show", "learner", "--config", l.Config)
	netlab.Contains(t, list, "ok.test", "git.test:22", "web.test:80")
	if strings.Contains(list, "proxy") || strings.Contains(list, "203.0.113") {
		t.Errorf("the list has learned the proxy:\n%s", list)
	}
	work(b)
	refused(b, "bad.test:443")

	b = &box{l.BootWorkload(t, "veth", "all-but-one", nil), l, "all-but-one"}
	b.policy(t, "deny", "bad.test")
	work(b)
	refused(b, "bad.test:443")

	l.ApplyPolicy(t, strings.Replace(node.ClosePort82, "protocol: tcp, ports: [{port: 82}]", "domain: git.test", 1))
	b = &box{l.BootWorkload(t, "veth", "under-acl", nil), l, "under-acl"}
	b.toProxy(t, netlab.IPv4).tunnel(t, "ok.test:22").greeted(t)
	refused(b, "git.test:22")
	wantNotInProxyLog(t, "bad.test")
}

func TestDoctorNamesASilentProxy(t *testing.T) {
	l := newLab(t, proxyKey)
	doctor := func() (string, error) {
		return netlab.Try(l.Daemon, "doctor", "--check", "proxy", "--config", l.Config)
	}
	out, err := doctor()
	netlab.Contains(t, fmt.Sprint(out, err), "the proxy far.proxy.test:3128 does not answer")
	l.startProxy(t, "tinyproxy")
	_, err = doctor()
	netlab.Must(t, err)

	netlab.Shell(t, "ip route add 203.0.113.0/24 via $0; ip route del default", netlab.InternetAddr)
	if found := l.Doctor(t, "proxy", "ipv4"); len(found) > 0 {
		t.Errorf("the proxy needs no default route, but doctor finds %q", found)
	}
}
