package names

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	dns "golang.org/x/net/dns/dnsmessage"
	"golang.org/x/sys/unix"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// lookups returns the DNS clients of glibc, musl and Go.
func lookups(t *testing.T) map[string]func(*testing.T, *node.Workload, string) ([]string, error) {
	all := map[string]func(*testing.T, *node.Workload, string) ([]string, error){
		"go": func(t *testing.T, w *node.Workload, name string) ([]string, error) {
			r := net.Resolver{PreferGo: true, Dial: func(_ context.Context, network, addr string) (net.Conn, error) { return w.TryDial(t, network, addr) }}
			return r.LookupHost(t.Context(), name)
		},
	}
	for library, compiler := range map[string]string{"glibc": "gcc", "musl": "musl-gcc"} {
		program := filepath.Join(t.TempDir(), "lookup")
		if _, err := netlab.Try(compiler, "-o", program, "testdata/lookup.c"); err != nil {
			netlab.Missing(t, err, "make setup")
		}
		all[library] = func(_ *testing.T, w *node.Workload, name string) ([]string, error) {
			out, err := w.Try(program, name)
			return strings.Fields(out), err
		}
	}
	return all
}

// These are the cases in which the endpoint's link matters.
func TestNamesInEveryMode(t *testing.T) {
	suite.Root(t)
	// No server has the first address, and NodeLocal DNSCache would have such NOTRACK rules.
	netlab.Must(t, os.WriteFile("/etc/resolv.conf", []byte("nameserver 203.0.113.53\nsearch denied.test site.test\noptions ndots:5 timeout:30\n"), 0o644))
	n := node.New(t, node.PodPool, "connectionLimit: 40", "names: {servers: ["+netlab.InternetAddr+"]}")
	for _, rule := range []string{
		"PREROUTING -t raw -d 203.0.113.53 -j NOTRACK", "OUTPUT -t raw -s 203.0.113.53 -j NOTRACK", "INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT",
	} {
		netlab.Run(t, "iptables", strings.Fields("-I "+rule)...)
		defer netlab.Run(t, "iptables", strings.Fields("-D "+rule)...)
	}
	netlab.Run(t, "iptables", "-P", "INPUT", "DROP") // as with ufw
	defer netlab.Run(t, "iptables", "-P", "INPUT", "ACCEPT")

	zone := map[string][]string{
		"glibc.site.test": {"203.0.113.1", "2001:db8::1"}, "musl.site.test": {"203.0.113.2", "2001:db8::1"}, "go.site.test": {"203.0.113.3", "2001:db8::1"},
		"alias.site.test": {"edge.cdn.test"}, "edge.cdn.test": {"203.0.113.4"}, "inner.site.test": {"10.200.0.1"}, "other.test": {"203.0.113.5"},
	}
	for i := range 100 {
		zone["many.site.test"] = append(zone["many.site.test"], fmt.Sprint("203.0.113.", 100+i))
	}
	n.Internet.Run(t, "sh", "-ec", "ip link set lo up; ip route add local 203.0.113.0/24 dev lo; ip route add local 10.200.0.1 dev lo")
	netlab.ServeDNS(t, n.Internet, node.DNSServer, netlab.DNSZone(0, func(name string) []string { return zone[name] }))
	netlab.ListenSilently(t, n.Internet)

	// Both clones have the same address inside.
	var all []*node.Workload
	old, lasting := map[*node.Workload]net.Conn{}, map[*node.Workload]net.Conn{}
	for i, kind := range append(endpoint.Modes(), "clone", "clone") {
		all = append(all, n.BootWorkload(t, string(kind), fmt.Sprint(kind, i), nil))
	}
	each := func(step string, f func(*testing.T, *node.Workload)) {
		for _, w := range all {
			t.Run(step+"/"+w.Endpoint.ContainerID, func(t *testing.T) { f(t, w) })
		}
	}
	allow := func(t *testing.T, w *node.Workload, peer string) {
		n.Confine(t, w.Endpoint.ContainerID, "{egressDefault: reject, egress: [{to: ["+peer+"], protocol: tcp, ports: [{port: 80}]}]}")
	}
	for _, w := range all {
		old[w] = w.Dial(t, "udp", node.DNSServer)
		node.WantRCode(t, old[w], "other.test", dns.RCodeSuccess)
		allow(t, w, `{domain: "*.site.test"}`)
	}
	each("without a resolver", func(t *testing.T, w *node.Workload) {
		staysSilent(t, w.Dial(t, "udp", node.DNSServer), "early.site.test", askServer(t, node.DNSServer))
	})
	n.StartNames(t)
	clients := lookups(t)
	each("clients", func(t *testing.T, w *node.Workload) {
		for library, lookup := range clients {
			want := zone[library+".site.test"][:1]
			w.Rejected(t, "tcp", want[0]+":80") // although its neighbours have resolved it
			if got, err := lookup(t, w, library); !slices.Equal(got, want) {
				t.Fatalf("%s: %v, %v; want %v", library, got, err, want)
			}
			w.Dial(t, "tcp", want[0]+":80")
			w.Rejected(t, "tcp", want[0]+":81")
			// musl keeps at most 48 addresses, and before 1.2.4 it takes the truncated reply.
			many, err := lookup(t, w, "many")
			if err != nil || len(many) != 100 && library != "musl" {
				t.Fatalf("%s: %d of 100 addresses: %v", library, len(many), err)
			}
			w.Dial(t, "tcp", many[len(many)-1]+":80")
			if got, err := lookup(t, w, "other.test"); err == nil || !strings.Contains(err.Error(), "no such host") {
				t.Errorf("%s, a denied name: %v, %v; want no such host", library, got, err)
			}
		}
	})
	each("older sockets and many lookups", func(t *testing.T, w *node.Workload) {
		node.WantRCode(t, old[w], "other.test", dns.RCodeNameError)
		node.WantRCode(t, w.Dial(t, "tcp", node.DNSServer), "other.test", dns.RCodeNameError)
		for range 60 {
			node.WantRCode(t, w.Dial(t, "udp", node.DNSServer), "alias.site.test", dns.RCodeSuccess)
		}
		node.WantRCode(t, old[w], "edge.cdn.test", dns.RCodeSuccess)
	})
	for _, w := range all {
		lasting[w] = w.Dial(t, "tcp", "203.0.113.4:80")
	}
	n.Kill(t)
	each("without mknetd", func(t *testing.T, w *node.Workload) {
		node.WantRCode(t, old[w], "inner.site.test", dns.RCodeSuccess)
		w.Rejected(t, "tcp", "10.200.0.1:80")
	})
	n.Start(t)
	each("a name is removed", func(t *testing.T, w *node.Workload) {
		allow(t, w, `{domain: inner.site.test, private: true}`)
		w.Dial(t, "tcp", "10.200.0.1:80")
		if err := netlab.SendAndWait(lasting[w]); !errors.Is(err, unix.ECONNRESET) {
			t.Errorf("its connection: %v, want a reset", err)
		}
		var got []string
		for _, f := range n.FlowsOf(t, w.Endpoint.ContainerID) {
			if f.Peer == netip.MustParseAddr("203.0.113.4") {
				got = append(got, f.Verdict+" "+f.Name+" "+f.Note)
			}
		}
		if want := []string{"allow alias.site.test ", "deny alias.site.test " + api.FlowRevoked}; !slices.Equal(got, want) {
			t.Errorf("its records are %q, want %q", got, want)
		}
	})
}

func TestNamesOverIPv6InEveryMode(t *testing.T) {
	l := newLabIn(t, netlab.IPv6)
	l.set("site.test", "203.0.113.1")
	site := netlab.At(l.twin("203.0.113.1"), 80)
	for _, kind := range node.Kinds() {
		w := l.BootWorkload(t, kind, kind, nil)
		l.Confine(t, kind, "{egressDefault: reject, egress: ["+to("site.test", 80)+"]}")
		w.Rejected(t, "tcp", site)
		for _, network := range []string{"udp", "tcp"} {
			conn := w.Dial(t, network, netlab.At(l.family.Internet, 53))
			node.WantRCode(t, conn, "other.test", dns.RCodeNameError)
			if got := askOn(t, conn, netlab.DNSQuery("site.test", dns.TypeAAAA)); len(got.Answers) != 1 {
				t.Errorf("%s over %s: %v, want an address", kind, network, got)
			}
		}
		w.Dial(t, "tcp", site)
	}
}
