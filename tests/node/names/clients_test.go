package names

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

type client func(b *box, name string) ([]string, error)

func compiled(t *testing.T, compiler string, flags ...string) client {
	program := filepath.Join(t.TempDir(), "lookup")
	if _, err := netlab.Try(compiler, append([]string{"-o", program, "testdata/lookup.c"}, flags...)...); err != nil {
		netlab.Missing(t, err, "make setup")
	}
	return func(b *box, name string) ([]string, error) {
		out, err := b.Try(program, name)
		return strings.Fields(out), err
	}
}

func goClient(b *box, name string) ([]string, error) {
	r := net.Resolver{PreferGo: true, Dial: func(_ context.Context, network, address string) (net.Conn, error) { return b.tryDial(network, address) }}
	return r.LookupHost(b.t.Context(), name)
}

func TestClients(t *testing.T) {
	suite.Root(t)
	// No server has these addresses: every query is redirected. musl asks both at once.
	netlab.Must(t, os.WriteFile("/etc/resolv.conf", []byte("nameserver 203.0.113.53\nnameserver 203.0.113.54\nsearch denied.test empty.test site.test\noptions ndots:5 timeout:30\n"), 0o644))
	l := newLab(t, "names: {servers: ["+netlab.InternetAddr+"]}")
	many := from("203.0.113.100", 100)
	l.set("www.site.test", "203.0.113.1", "2001:db8::1")
	l.set("cdn.site.test", "edge.cdn.test")
	l.set("edge.cdn.test", "203.0.113.2")
	l.set("many.site.test", many...)
	l.set("www.denied.test", "203.0.113.3")
	for name, lookup := range map[string]client{
		"glibc": compiled(t, "gcc"), "musl": compiled(t, "musl-gcc", "-static"), "c-ares": compiled(t, "gcc", "-DARES", "-lcares"), "Go": goClient,
	} {
		l.Run(t, name, func(t *testing.T) {
			b := l.box(t, to("*.site.test", 80), to("*.empty.test", 80))
			for host, want := range map[string]string{"www": "203.0.113.1", "CDN.Site.test": "203.0.113.2"} {
				b.isRefused(80, want)
				if got, err := lookup(b, host); !slices.Equal(got, []string{want}) {
					t.Errorf("%s: %v, %v; want only %s", host, got, err, want)
				}
				b.reaches(80, want)
				b.isRefused(81, want)
			}
			// musl keeps at most 48 addresses, and before 1.2.4 it takes the truncated reply.
			got, err := lookup(b, "many")
			if err != nil || len(got) != len(many) && name != "musl" {
				t.Fatalf("%d of %d addresses: %v", len(got), len(many), err)
			}
			b.reaches(80, got...)
			if got, err := lookup(b, "www.denied.test."); err == nil || !strings.Contains(err.Error(), "no such host") {
				t.Errorf("a denied name: %v, %v; want no such host", got, err)
			}
		})
	}
	if left := l.queries("denied"); len(left) > 0 {
		t.Errorf("denied names have left the node: %v", left)
	}
	l.DoctorSilent(t)
}
