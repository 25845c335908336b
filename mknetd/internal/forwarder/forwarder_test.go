package forwarder

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"
	"golang.org/x/sys/unix"

	"mknet/tests/netlab"
)

func TestMain(m *testing.M) { netlab.Main(m) }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var everyName = netlab.DNSZone(0, func(string) []string { return []string{"192.0.2.1"} })

// connect starts a forwarder with a server for each handler; nil is a closed port.
func connect(t *testing.T, network string, handlers ...netlab.DNSHandler) net.Conn {
	var servers []netip.AddrPort
	for i, h := range handlers {
		if servers = append(servers, netip.MustParseAddrPort(fmt.Sprintf("127.0.1.%d:53", i+1))); h != nil {
			netlab.ServeDNS(t, nil, servers[i].String(), h)
		}
	}
	f := &Forwarder{Admit: admitAll, Silent: func() {}}
	f.SetServers(servers)
	udp, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM, 0)
	must(t, err)
	must(t, unix.SetsockoptInt(udp, unix.SOL_IP, unix.IP_PKTINFO, 1))
	must(t, unix.Bind(udp, &unix.SockaddrInet4{Port: 553}))
	tcp, err := net.Listen("tcp4", ":553")
	must(t, err)
	var serving sync.WaitGroup
	serving.Go(func() { f.ServeTCP(t.Context(), tcp) })
	serving.Go(func() {
		if err := f.ServeUDP(t.Context(), udp); err != nil {
			t.Error(err)
		}
	})
	conn, err := net.Dial(network, "127.0.0.2:553")
	must(t, err)
	t.Cleanup(func() { conn.Close(); serving.Wait(); unix.Close(udp) })
	must(t, conn.SetDeadline(time.Now().Add(time.Minute)))
	return conn
}

func TestFailover(t *testing.T) {
	refusing := func(_, r *dns.Message) bool { r.RCode = dns.RCodeRefused; return true }
	mistaken := func(_, r *dns.Message) bool { r.ID++; return true }
	for _, network := range []string{"udp", "tcp"} {
		var missed atomic.Int32
		silent := func(_, _ *dns.Message) bool { missed.Add(1); return false }
		for want, servers := range map[dns.RCode][]netlab.DNSHandler{
			dns.RCodeSuccess: {nil, silent, refusing, mistaken, everyName}, dns.RCodeRefused: {refusing, nil}, dns.RCodeServerFailure: {nil, nil},
		} {
			t.Run(network+"/"+want.String(), func(t *testing.T) {
				conn := connect(t, network, servers...)
				for range 20 {
					netlab.Eventually(t, time.Minute, func() error {
						begin := time.Now()
						got, err := netlab.AskDNS(conn, netlab.DNSQuery("a.test", dns.TypeA))
						if err == nil && got[0].RCode == want {
							return nil
						}
						// Only after this time may a refusal win over a server that is late.
						if time.Since(begin) < QueryTime/4 {
							t.Fatalf("got %v, %v", got, err)
						}
						return errors.Join(fmt.Errorf("got %v", got), err)
					})
				}
			})
		}
		if missed.Load() > 10 {
			t.Errorf("%s: %d of 20 queries have waited for the silent server", network, missed.Load())
		}
	}
}

// The second server is a public one, which does not know the site's own names.
func TestFirstServerStaysFirst(t *testing.T) {
	first := func(q, r *dns.Message) bool {
		if netlab.DNSName(q) == "broken.test" {
			r.RCode = dns.RCodeServerFailure
			return true
		}
		return everyName(q, r)
	}
	for _, network := range []string{"udp", "tcp"} {
		// A first server that needs retryTime rightly loses its place, so a slow round proves nothing.
		netlab.Eventually(t, time.Minute, func() (slow error) {
			t.Run(network, func(t *testing.T) {
				conn := connect(t, network, first, netlab.DNSZone(0, func(string) []string { return nil }))
				begin := time.Now()
				if got, err := netlab.AskDNS(conn, netlab.DNSQuery("broken.test", dns.TypeA)); err != nil || got[0].RCode != dns.RCodeNameError {
					if slow = slowerThanRetry(begin); slow == nil {
						t.Errorf("got %v, %v; want the second server's reply", got, err)
					}
				} else if got, err := netlab.AskDNS(conn, netlab.DNSQuery("own.test", dns.TypeA)); err != nil || len(got[0].Answers) != 1 {
					if slow = slowerThanRetry(begin); slow == nil {
						t.Errorf("after one SERVFAIL of the first server: %v, %v", got, err)
					}
				}
			})
			return slow
		})
	}
}

func slowerThanRetry(begin time.Time) error {
	if took := time.Since(begin); took >= retryTime {
		return fmt.Errorf("a wrong reply after %s", took)
	}
	return nil
}

func TestSilentServerReturnsToItsPlace(t *testing.T) {
	a, b, now := netip.MustParseAddrPort("192.0.2.1:53"), netip.MustParseAddrPort("192.0.2.2:53"), time.Now()
	f := &Forwarder{}
	f.SetServers([]netip.AddrPort{a, b})
	for after, want := range []netip.AddrPort{a, b, b, a} {
		at := now.Add(time.Duration(after) * restTime / 3)
		q := &query{servers: f.order.Load().at(at)}
		if f.reorder(b, q, at); q.servers[0] != want {
			t.Errorf("after %s the first server is %s, want %s", at.Sub(now), q.servers[0], want)
		}
	}
}

func TestLostQueryIsRepeated(t *testing.T) {
	var count atomic.Int32
	conn := connect(t, "udp", func(q, r *dns.Message) bool { return count.Add(1) > 1 && everyName(q, r) })
	if got, err := netlab.AskDNS(conn, netlab.DNSQuery("a.test", dns.TypeA)); err != nil || len(got[0].Answers) != 1 {
		t.Errorf("got %v, %v", got, err)
	}
}

func TestSlowQueryHoldsUpNoOther(t *testing.T) {
	const count = 100
	for _, network := range []string{"udp", "tcp"} {
		t.Run(network, func(t *testing.T) {
			release := make(chan struct{})
			conn := connect(t, network, func(q, r *dns.Message) bool {
				if netlab.DNSName(q) == "www.test" {
					<-release
				}
				return everyName(q, r)
			})
			must(t, netlab.WriteDNS(conn, message(t, unchanged)))
			queries := make([]*dns.Message, count)
			for i := range queries {
				queries[i] = netlab.DNSQuery(fmt.Sprint(i, ".test"), dns.TypeA)
				queries[i].ID = uint16(i)
			}
			replies, err := netlab.AskDNS(conn, queries...)
			if stream, ok := conn.(*net.TCPConn); ok {
				_ = stream.CloseWrite() // the last reply must still come
			}
			close(release)
			must(t, err)
			for _, r := range replies {
				if len(r.Answers) != 1 || r.Answers[0].Header.Name.String() != fmt.Sprint(r.ID, ".test.") {
					t.Fatalf("a query got %v", r)
				}
			}
			if last, err := netlab.ReadDNS(conn); err != nil || len(readAnswer(last, "www.test").Addresses) != 1 {
				t.Errorf("the slow query got %q, %v", last, err)
			}
		})
	}
}
