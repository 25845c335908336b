package names

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
	"mknet/tests/lab/suite"
)

// handOver returns a rule that gives a name to a proxy.
func handOver(domain, address, protocol string, port int) string {
	return fmt.Sprintf("{to: [{domain: %q, address: %q, private: true}], protocol: %s, ports: [{port: %d}]}", domain, address, protocol, port)
}

// addresses looks a name up in the lab's family.
func (b *box) addresses(name string) (list []string) {
	b.t.Helper()
	for _, r := range b.ask("udp", queryA(name)).Answers {
		switch body := r.Body.(type) {
		case *dns.AResource:
			list = append(list, net.IP(body.A[:]).String())
		case *dns.AAAAResource:
			list = append(list, net.IP(body.AAAA[:]).String())
		}
	}
	return list
}

// site is a web server with TLS, which keeps the requests that it gets.
type site struct {
	*httptest.Server
	mu       sync.Mutex
	requests []string
}

func serveSite(t *testing.T, ns *netlab.Namespace) *site {
	s := &site{}
	s.Server = &httptest.Server{Config: &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.requests = append(s.requests, fmt.Sprint(r.Method, " ", r.Host, " ", r.Header["Authorization"], append(r.Header["X-Http-Method-Override"], r.Header["X_http_method_override"]...)))
	})}}
	var err error
	ns.Do(t, func() { s.Listener, err = net.Listen("tcp", ":443") })
	netlab.Must(t, err)
	s.StartTLS()
	t.Cleanup(s.Close)
	return s
}

func (s *site) take() (requests []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	requests, s.requests = s.requests, nil
	return requests
}

// client returns a client in a box, which looks its names up.
func (s *site) client(b *box) *http.Client {
	transport := s.Client().Transport.(*http.Transport).Clone()
	transport.DialContext = func(_ context.Context, _, address string) (net.Conn, error) {
		name, port, _ := net.SplitHostPort(address)
		found := b.addresses(name)
		if len(found) == 0 {
			return nil, fmt.Errorf("%s has no address", name)
		}
		return b.tryDial("tcp", net.JoinHostPort(found[0], port))
	}
	return &http.Client{Transport: transport, Timeout: node.Patience}
}

const adminSocket = "/run/haproxy/admin.sock"

// startHAProxy runs the shipped configuration. The site's certificate is also the proxy's.
func startHAProxy(t *testing.T, in *box, s *site, name, secrets string) {
	if _, err := exec.LookPath("haproxy"); err != nil {
		netlab.Missing(t, err, "make setup")
	}
	key, err := x509.MarshalPKCS8PrivateKey(s.TLS.Certificates[0].PrivateKey)
	netlab.Must(t, err)
	certificate := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}))
	netlab.Must(t, os.Mkdir("/run/haproxy", 0o755))
	t.Cleanup(func() { os.RemoveAll("/run/haproxy") })
	cmd := in.Command(t.Context(), "haproxy", "-db", "-f", "../../../deploy/haproxy.cfg")
	cmd.Env = append(os.Environ(), "SITE="+name, "LISTEN="+in.lab.family.Of(in.ep)+":443", "SECRETS="+secrets, "SITE_CA="+netlab.WriteFile(t, certificate),
		"CERTIFICATE="+netlab.WriteFile(t, certificate+string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))))
	p, err := process.StartReady(t.TempDir()+"/haproxy.log", cmd, func() error { _, err := tellHAProxy("show info"); return err })
	netlab.Must(t, err)
	t.Cleanup(p.Kill)
}

func tellHAProxy(command string) (string, error) {
	conn, err := net.Dial("unix", adminSocket)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	if _, err := fmt.Fprintln(conn, command); err != nil {
		return "", err
	}
	reply, err := io.ReadAll(conn)
	return strings.TrimSpace(string(reply)), err
}

func TestProxyAddsTheSecret(t *testing.T) {
	suite.Slow(t)
	inEachFamily(t, testProxy)
}

func testProxy(t *testing.T, l *lab) {
	const name = "api.example.com" // httptest has a certificate for it
	l.set("*.example.com", "203.0.113.1")
	s, proxy := serveSite(t, l.Internet), l.box(t)
	rules := []string{handOver(name, l.family.Of(proxy.ep), "tls", 443), "{to: [{domain: cdn.example.com}], protocol: tls, ports: [{port: 443}]}"}
	first, neighbour := l.box(t, rules...), l.box(t, rules...)
	secrets := netlab.WriteFile(t, l.family.Of(first.ep)+"/placeholder first-secret\n")
	startHAProxy(t, proxy, s, name, secrets)

	try := func(b *box, method, host, token string, status int, arrives ...string) {
		t.Helper()
		r, err := http.NewRequest(method, "https://"+name, nil)
		netlab.Must(t, err)
		r.Host, r.Header = host, http.Header{"Authorization": {"Bearer " + token}, "X-Http-Method-Override": {"DELETE"}, "X_HTTP_METHOD_OVERRIDE": {"DELETE"}}
		reply, err := s.client(b).Do(r)
		netlab.Must(t, err)
		reply.Body.Close()
		if got := s.take(); reply.StatusCode != status || !slices.Equal(got, arrives) || strings.Contains(fmt.Sprint(reply.Header), "secret") {
			t.Errorf("%s %s with %s: %s %v, the site got %q; want %d and %q", method, host, token, reply.Status, reply.Header, got, status, arrives)
		}
	}
	try(first, "GET", name, "placeholder", 200, "GET "+name+" [Bearer first-secret] []")
	try(first, "HEAD", name+":443", "placeholder", 200, "HEAD "+name+":443 [Bearer first-secret] []")
	try(first, "GET", name, "another", 403)
	try(neighbour, "GET", name, "placeholder", 403)
	try(first, "POST", name, "placeholder", 403)
	for _, host := range []string{"cdn.example.com", name + ":8443", "evil.test," + name, "203.0.113.2"} {
		try(first, "GET", host, "placeholder", 403)
	}

	for _, c := range []struct {
		query, body string
		arrive      int
	}{
		{"payment_method=card&q=100%25+_method", "", 1},
		{"_method=DELETE", "", 0},
		{"a=1&%5FMethod=DELETE", "", 0},
		{"+.method=DELETE", "", 0},
		{"a=%zz&_method=DELETE", "", 0},
		{"a=%00&_method=DELETE", "", 0},
		{"", "_method=DELETE", 0},
	} {
		r, err := http.NewRequest(http.MethodGet, "https://"+name+"/?"+c.query, strings.NewReader(c.body))
		netlab.Must(t, err)
		r.Header.Set("Authorization", "Bearer placeholder")
		reply, err := s.client(first).Do(r)
		netlab.Must(t, err)
		reply.Body.Close()
		if got := s.take(); len(got) != c.arrive {
			t.Errorf("%+v: %s, the site got %q", c, reply.Status, got)
		}
	}

	late := l.box(t, rules...)
	if reply, err := tellHAProxy(fmt.Sprintf("add map %s %s/placeholder late-secret", secrets, l.family.Of(late.ep))); reply != "" || err != nil {
		t.Fatalf("add map: %q, %v", reply, err)
	}
	try(late, "GET", name, "placeholder", 200, "GET "+name+" [Bearer late-secret] []")

	// Another allowed name opens the site's own address, but not for this name.
	around := s.client(first)
	transport := around.Transport.(*http.Transport)
	dial := transport.DialContext
	transport.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return dial(ctx, network, "cdn.example.com:443")
	}
	for host, passes := range map[string]bool{"cdn.example.com": true, name: false} {
		reply, err := around.Get("https://" + host)
		if err == nil {
			reply.Body.Close()
		}
		if (err == nil) != passes {
			t.Errorf("%s at the site's address: %v, want it to pass: %t", host, err, passes)
		}
	}
	netlab.Contains(t, words(first.flows("--proto", "tls")), "deny tls "+netlab.At(l.twin("203.0.113.1"), 443)+" "+name, "(other-address)")
	netlab.Contains(t, first.flows("--suggest"), fmt.Sprintf("{domain: %q, address: %q, private: true}\n  - {domain: \"cdn.example.com\"}\n  protocol: tls", name, l.family.Of(proxy.ep)))
}

func testOwnAddress(t *testing.T, l *lab) {
	l.set("handed.test", "edge.handed.test")
	l.set("edge.handed.test", "203.0.113.1")
	b, proxy := l.box(t, to("handed.test", 80)), l.twin("10.200.0.9")
	b.resolves("handed.test")
	b.reaches(80, "203.0.113.1")
	asked := len(l.queries("handed.test"))
	b.allow(handOver("handed.test", proxy, "tcp", 80))
	b.isRefused(80, "203.0.113.1", "10.200.0.9")
	if got := b.addresses("handed.test"); !slices.Equal(got, []string{proxy}) {
		t.Errorf("the name has the addresses %v, want %s", got, proxy)
	}
	b.reaches(80, "10.200.0.9")
	b.isRefused(80, "203.0.113.1")
	b.gets(dns.RCodeNameError, "edge.handed.test")
	for _, kind := range []dns.Type{dns.TypeTXT, dns.TypeHTTPS, map[netlab.Family]dns.Type{netlab.IPv4: dns.TypeAAAA, netlab.IPv6: dns.TypeA}[l.family]} {
		if got := askOn(t, b.dial("udp", server), netlab.DNSQuery("handed.test", kind)); got.RCode != dns.RCodeSuccess || len(got.Answers) > 0 {
			t.Errorf("%v: %v, want an empty answer", kind, got)
		}
	}
	if got := len(l.queries("handed.test")); got != asked {
		t.Errorf("%d queries have left the node", got-asked)
	}
}
