package servernames

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
)

// The ports of the servers beside the plain site.
const (
	retryPort = 444 + iota
	oldPort
	rawPort
	smallSegmentsPort
)

// lab is one node for all cases.
type lab struct {
	*sites.CDN
	pod  *node.Workload
	raw  net.Listener
	cert []tls.Certificate
}

func TestServerNames(t *testing.T) {
	sites.UseDNS(t)
	l := &lab{CDN: sites.New(t)}
	l.cert = sites.Serve(t, l.Internet, 443, nil).TLS.Certificates
	sites.Serve(t, l.Internet, retryPort, &tls.Config{CurvePreferences: []tls.CurveID{tls.CurveP384}})
	sites.Serve(t, l.Internet, oldPort, &tls.Config{MaxVersion: tls.VersionTLS12, ClientAuth: tls.RequireAnyClientCert})
	l.raw = sites.Listen(t, l.Internet, rawPort)
	l.pod = l.BootWorkload(t, "veth", "pod", nil)
	t.Run("no rule, no cost", l.noCost)

	l.Allow(t, l.pod, "deny", sites.Rule("tls", "ok.test", "far.ok.test", "never.test", "*.many.test"), "{to: [{domain: ok.test}], protocol: tcp, ports: [{port: 22}]}")
	sites.Resolve(t, l.pod, "ok.test")
	sites.Resolve(t, l.pod, "far.ok.test")
	for _, c := range []struct {
		name string
		test func(*testing.T, netlab.Family)
	}{
		{"clients", l.clients},
		{"shapes", l.shapes},
		{"refusals", l.refusals},
		{"many names", l.manyNames},
		{"beside", l.beside},
		{"cut replies", l.cutReplies},
		{"even streams", l.evenStreams},
		{"one port", l.onePort},
		{"among cookies", l.amongCookies},
		{"half closed", l.halfClosed},
		{"lost entry", l.lostEntry},
		{"late SYN-ACK", l.lateAnswer},
		{"Fast Open", l.fastOpen},
	} {
		t.Run(c.name, func(t *testing.T) { netlab.EachFamily(t, c.test) })
	}
	t.Run("quiet endings", l.quietEndings)
	t.Run("closed window", l.closedWindow)
	t.Run("trace", l.trace)
	t.Run("changes", func(t *testing.T) { netlab.EachFamily(t, l.changes) })
	t.Run("audit", func(t *testing.T) { netlab.EachFamily(t, l.audit) })
	t.Run("documents", l.documents)
	t.Run("modes", l.modes)
	t.Run("joined segments", func(t *testing.T) { netlab.EachFamily(t, l.joinedSegments) })
	t.Run("kill", l.kill)
}

func (l *lab) noCost(t *testing.T) {
	l.Allow(t, l.pod, "deny", sites.Rule("tcp", "ok.test"))
	got := netlab.Run(t, "sh", "-c", "ls /sys/fs/bpf/*/maps; nft list chains | grep chain")
	if !strings.Contains(got, "learned") || strings.Contains(got, "tls") {
		t.Errorf("maps and chains without a tls rule:\n%s", got)
	}
}

func (l *lab) clients(t *testing.T, f netlab.Family) {
	address, cache := sites.Address(f, "ok.test"), tls.NewLRUClientSessionCache(1)
	for _, c := range []struct {
		what   string
		port   int
		config *tls.Config
	}{
		{"post-quantum key", 443, &tls.Config{ClientSessionCache: cache}},
		{"resumption", 443, &tls.Config{ClientSessionCache: cache}},
		{"retry", retryPort, &tls.Config{}},
		{"TLS 1.2 with a certificate", oldPort, &tls.Config{Certificates: l.cert}},
	} {
		c.config.ServerName = "ok.test"
		if text, err := page(sites.Dial(t, l.pod, address, c.port), c.config); !strings.HasPrefix(text, "site ok.test") {
			t.Errorf("%s: %q, %v", c.what, text, err)
		}
	}
	curl := func(args ...string) (string, error) {
		return l.pod.Try("curl", append([]string{f.Pick("-4", "-6"), "-ksS", "-m60", "--noproxy", "*"}, args...)...)
	}
	if text, err := curl("https://ok.test"); !strings.HasPrefix(text, "site ok.test") {
		t.Errorf("curl: %q, %v", text, err)
	}
	if text, err := curl("--connect-to", "::ok.test:", "https://other.test"); err == nil || !strings.Contains(text+err.Error(), "reset") {
		t.Errorf("curl, another site: %q, %v; want a reset", text, err)
	}
}

// shapes plays the server itself, to send and see exact bytes.
func (l *lab) shapes(t *testing.T, f netlab.Family) {
	hello, small := sites.Hello("ok.test"), sites.Hello("ok.test", tls.X25519)
	for name, turns := range map[string][][]byte{
		"name in the second segment": {sites.Padded(hello, 1500), sites.ServerHello},
		"15 kB":                      {sites.Padded(hello, 13500), sites.ServerHello},
		"many records":               {sites.InRecords(hello, 50), sites.ServerHello},
		"capitals and a final dot":   {bytes.Replace(sites.Hello("ok.testx"), []byte("ok.testx"), []byte("OK.Test."), 1), sites.ServerHello},
		"warning":                    {hello, slices.Concat(sites.Warning, sites.ServerHello)},
		"early data":                 {slices.Concat(hello, sites.EarlyData), sites.ServerHello},
		"retry behind early data":    {slices.Concat(hello, sites.EarlyData), sites.RetryRequest, small, sites.ServerHello},
	} {
		t.Run(name, func(t *testing.T) {
			client, server := sites.Connect(t, l.pod, sites.Address(f, "ok.test"), l.raw)
			for turn := range slices.Chunk(turns, 2) {
				sites.Carry(t, client, server, turn[0])
				sites.Carry(t, server, client, turn[1])
			}
			goesOn(t, client, server)
		})
	}
	t.Run("byte by byte", func(t *testing.T) {
		client, server := sites.Connect(t, l.pod, sites.Address(f, "ok.test"), l.raw)
		for b := range slices.Chunk(small, 1) {
			sites.Carry(t, client, server, b)
		}
		sites.Carry(t, server, client, sites.ServerHello)
		goesOn(t, client, server)
	})
}

func (l *lab) refusals(t *testing.T, f netlab.Family) {
	sites.Resolve(t, l.pod, "other.test:1.many.test")
	for _, c := range []struct {
		name, record string
		first, bytes []byte
	}{
		{"another site", "deny other.test not-listed", nil, sites.Hello("other.test")},
		{"a name of another address", "deny far.ok.test other-address", nil, sites.Hello("far.ok.test")},
		{"a name that was not resolved", "deny never.test other-address", nil, sites.Hello("never.test")},
		{"a colon", `deny other.test\0581.many.test not-listed`, nil, sites.Hello("other.test:1.many.test")},
		{"no name", "deny no-name", nil, sites.Hello("")},
		{"two names", "deny ok.test not-tls", nil, sites.WithExtension(sites.Hello("other.test"), 0, []byte("\x00\x0a\x00\x00\x07ok.test"))},
		{"PostgreSQL", "deny not-tls", nil, []byte{0, 0, 0, 8, 4, 0xd2, 0x16, 0x2f}},
		{"another name after a retry", "deny other.test altered", sites.Hello("ok.test"), sites.Hello("other.test")},
	} {
		t.Run(c.name, func(t *testing.T) {
			client, server := sites.Connect(t, l.pod, sites.Address(f, "ok.test"), l.raw)
			if c.first != nil {
				sites.Carry(t, client, server, c.first)
				sites.Carry(t, server, client, sites.RetryRequest)
			}
			isReset(t, client, c.bytes)
			// Only the last segment shows that a hello has no name.
			if got, err := io.ReadAll(server); len(got) >= len(c.bytes) || !strings.Contains(fmt.Sprint(err), "reset") {
				t.Errorf("the server has got %d of %d bytes, and %v; want a reset", len(got), len(c.bytes), err)
			}
			wantRecord(t, l.CDN, l.pod, client, c.record)
		})
	}
}

// An address has room for only eight names.
func (l *lab) manyNames(t *testing.T, f netlab.Family) {
	for i := range 20 {
		sites.Resolve(t, l.pod, fmt.Sprint(i, ".many.test"))
	}
	for i := range 20 {
		works(t, l.pod, sites.Address(f, ""), fmt.Sprint(i, ".many.test"))
	}
	client, _ := proven(t, l.pod, sites.Address(f, ""), "0.many.test", l.raw)
	wantRecord(t, l.CDN, l.pod, client, "allow 0.many.test")
	sites.Resolve(t, l.pod, "ok.test")
}

func (l *lab) beside(t *testing.T, f netlab.Family) {
	client, server := sites.Connect(t, l.pod, sites.Address(f, "ok.test"), sites.Listen(t, l.Internet, 22))
	sites.Carry(t, server, client, []byte("SSH-2.0-server\r\n"))
	sites.Carry(t, client, server, []byte("SSH-2.0-client\r\n"))

	replies, err := netlab.AskDNS(l.pod.Dial(t, "udp", node.DNSServer), netlab.DNSQuery("ok.test", dns.TypeHTTPS))
	if err != nil || replies[0].RCode != dns.RCodeSuccess || len(replies[0].Answers) > 0 {
		t.Errorf("the HTTPS record: %v, %v; want none", replies, err)
	}
}

func (l *lab) trace(t *testing.T) {
	for to, want := range map[string]string{
		"ok.test:443": "the server name will be checked: ok.test and 203.0.113.1 are a known pair", "203.0.113.1:443": "the server name will be checked",
	} {
		netlab.Contains(t, netlab.Run(t, l.Daemon, "trace", "pod", to, "--config", l.Config), want)
	}
}
