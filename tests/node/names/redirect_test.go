package names

import (
	"fmt"
	"net"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func TestRedirect(t *testing.T) { inEachFamily(t, testRedirect, "connectionLimit: 20") }

func testRedirect(t *testing.T, l *lab) {
	l.set("*.test", "203.0.113.1")
	wantCode := func(t *testing.T, conn net.Conn, name string, want dns.RCode) {
		t.Helper()
		if got := askOn(t, conn, queryA(name)).RCode; got != want {
			t.Errorf("%s at %s: %v, want %v", name, conn.RemoteAddr(), got, want)
		}
	}

	l.Run(t, "nothing exists without names", func(t *testing.T) {
		l.box(t, "{to: [{cidr: 0.0.0.0/0}]}").resolves("site.test")
		chains := netlab.Run(t, "nft", "list", "chains")
		if maps, workers := pinned(t, "learned"), workersOf(t, l.resolver); len(maps)+len(workers) > 0 || strings.Contains(chains, "dns-") {
			t.Errorf("maps %v, workers %v, chains:\n%s", maps, workers, chains)
		}
	})
	l.Run(t, "sockets that are older than the policy", func(t *testing.T) {
		b, peer := l.box(t), l.box(t)
		inPod := peer.ep.Address.String() + ":53"
		netlab.ServeDNS(t, peer.Namespace, netlab.At(l.family.Of(peer.ep), 53), l.answer)
		sockets := []net.Conn{b.dial("udp", server), b.dial("udp", inPod)}
		all := func(name string, want dns.RCode) {
			for _, conn := range sockets {
				wantCode(t, conn, name, want)
			}
		}
		all("other.test", dns.RCodeSuccess)
		b.allow(to("site.test", 80))
		all("other.test", dns.RCodeNameError)
		all("site.test", dns.RCodeSuccess)
		b.resolves("site.test") // in the lab's family
		b.reaches(80, "203.0.113.1")
		b.allow("{to: [{cidr: 0.0.0.0/0}]}")
		all("other.test", dns.RCodeSuccess)
	})
	l.Run(t, "a warm sandbox keeps its answers", func(t *testing.T) {
		b := l.box(t, to("*", 80))
		b.resolves("site.test")
		b.allow(to("site.test", 81))
		b.reaches(81, "203.0.113.1")
	})
	l.Run(t, "before NOTRACK and a Service", func(t *testing.T) {
		b := l.box(t, to("site.test", 80))
		for _, rule := range []string{
			"PREROUTING -t raw -j NOTRACK -d " + l.twin("203.0.113.53"), "OUTPUT -t raw -j NOTRACK -s " + l.twin("203.0.113.53"),
			"PREROUTING -t nat -d " + l.twin("203.0.113.54") + " -j DNAT --to-destination " + l.family.Internet,
		} {
			netlab.Run(t, l.family.Pick("iptables", "ip6tables"), strings.Fields("-I "+rule)...)
			defer netlab.Run(t, l.family.Pick("iptables", "ip6tables"), strings.Fields("-D "+rule)...)
		}
		for _, address := range []string{"203.0.113.53", "203.0.113.54", metadata, b.ep.Gateway.String()} {
			wantCode(t, b.dial("udp", address+":53"), "other.test", dns.RCodeNameError)
			wantCode(t, b.dial("tcp", address+":53"), "site.test", dns.RCodeSuccess)
		}
	})
	l.Run(t, "lookups are no connections", func(t *testing.T) {
		b := l.box(t, to("site.test", 80))
		for range 200 {
			b.resolves("site.test")
		}
		b.reaches(80, "203.0.113.1")
		var entries [][]string
		netlab.Eventually(t, node.Patience, func() error {
			b.resolves("site.test")
			table := netlab.Run(t, "conntrack", "-L", "-f", l.family.Pick("ipv4", "ipv6"), "-s", l.family.Of(b.ep))
			if entries = regexp.MustCompile(`udp +17 (\d+) .*sport=553 `).FindAllStringSubmatch(table, -1); entries == nil {
				return fmt.Errorf("conntrack has no query:\n%s", table)
			}
			return nil
		})
		for _, e := range entries {
			if seconds, _ := strconv.Atoi(e[1]); seconds > 10 {
				t.Fatalf("an entry lives longer than 10 s: %s", e[0])
			}
		}
	})
	l.Run(t, "the maps can be shown", func(t *testing.T) {
		b := l.box(t, to("site.test", 80))
		b.resolves("site.test")
		for name, want := range map[string]string{"query_paces": b.ep.Address.String(), "names_servers": l.family.Internet, "learned_holder": "0", "names_holder": "0"} {
			if got := netlab.Run(t, l.Daemon, "bpf", "dump", name, "--config", l.Config); !strings.Contains(got, want) {
				t.Errorf("map %s lacks %s:\n%s", name, want, got)
			}
		}
	})
	l.Run(t, "the port takes only redirected packets", func(t *testing.T) {
		confined := l.box(t, to("site.test", 80), "{to: [{cidr: 0.0.0.0/0}]}")
		for _, b := range []*box{l.box(t), confined, {Namespace: l.Internet, t: t, lab: l}} {
			staysSilent(t, b.dial("udp", netlab.HostAddr+":553"), "site.test", func() { confined.resolves("site.test") })
			netlab.MustNotConnect(t, b.Namespace, netlab.At(l.family.Host, 553))
		}
	})
	l.Run(t, "a flush opens nothing", func(t *testing.T) {
		b := l.box(t, to("site.test", 80))
		l.Kill(t)
		b.resolves("site.test")
		b.reaches(80, "203.0.113.1")
		netlab.Run(t, "nft", "flush", "ruleset")
		staysSilent(t, b.dial("udp", server), "leak.test", askServer(t, netlab.At(l.family.Internet, 53)))
		l.Start(t)
		b.gets(dns.RCodeNameError, "leak.test")
		netlab.Run(t, "nft", "delete", "table", l.family.Pick("ip", "ip6"), "mknet")
		b.soonGets(dns.RCodeNameError, "leak.test")
		if left := l.queries("leak"); len(left) > 0 {
			t.Errorf("queries have left the node: %v", left)
		}
	})
}

// soonGets repeats its query, as clients do.
func (b *box) soonGets(want dns.RCode, name string) {
	b.t.Helper()
	conn := b.dial("udp", server)
	netlab.Eventually(b.t, node.Patience, func() error {
		netlab.Must(b.t, conn.SetDeadline(time.Now().Add(time.Second)))
		got, err := netlab.AskDNS(conn, queryA(name))
		if err == nil && got[0].RCode != want {
			return fmt.Errorf("%s: %v, want %v", name, got[0].RCode, want)
		}
		return err
	})
}

func TestFloodHarmsOnlyItsSender(t *testing.T) {
	l := newLab(t)
	l.set("*.test", "203.0.113.1")
	l.handle("never.test", func(_, _ *dns.Message) bool { return false })
	quiet, loud := l.box(t, to("*.test", 80)), l.box(t, to("*.test", 80))

	// An installer asks for all its hosts at once, and the server is slower than that.
	var waiting []net.Conn
	release := make(chan struct{})
	l.handle("slow.test", func(_, _ *dns.Message) bool { <-release; return true })
	for range 600 {
		waiting = append(waiting, quiet.dial("udp", server))
	}
	for _, conn := range waiting {
		_, _ = conn.Write(pack(t, queryA("slow.test"))) // the read fails too
	}
	close(release)
	for i, conn := range waiting {
		if reply, err := netlab.ReadDNS(conn); err != nil || reply[3]&0xf != 0 {
			t.Fatalf("query %d of a burst: %x, %v", i, reply, err)
		}
	}
	l.DoctorSilent(t)

	worker := l.worker(t, 0)
	for range 300 { // each stops in the middle of a message
		_, _ = loud.dial("tcp", server).Write([]byte{0, 40, 1})
	}
	flood, query := loud.dial("udp", server), pack(t, queryA("never.test"))
	for round := range 20 {
		for i := range 500 {
			_, _ = flood.Write(query)
			_, _ = flood.Write(query[:i%len(query)])
		}
		quiet.resolves(fmt.Sprint(round, ".test"))
		if got := quiet.ask("tcp", queryA("site.test")); len(got.Answers) != 1 {
			t.Fatalf("over TCP beside a flood: %v", got)
		}
	}
	l.DoctorNames(t, "beyond 500 a second", loud.Name, "names.rate")
	files, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", worker))
	if limit := 256 + 4*128 + 50; err != nil || len(files) > limit {
		t.Errorf("the worker has %d descriptors (%v), want at most %d", len(files), err, limit)
	}
	l.killWorker(t) // else the test would wait for its queries
}

func pack(t *testing.T, m *dns.Message) []byte {
	packed, err := m.Pack()
	netlab.Must(t, err)
	return packed
}
