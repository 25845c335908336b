package forwarder

import (
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"
	"golang.org/x/net/ipv4"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) { netlab.Main(m) }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var everyName = netlab.DNSZone(0, func(string) []string { return []string{"192.0.2.1"} })

// hosts gives each test its own addresses and port.
var hosts atomic.Int32

// connect starts a forwarder with a server for each handler; nil is a closed port.
func connect(t *testing.T, network string, handlers ...netlab.DNSHandler) net.Conn {
	return connectTo(t, &Forwarder{Admit: admitAll}, network, handlers...)
}

func connectTo(t *testing.T, f *Forwarder, network string, handlers ...netlab.DNSHandler) net.Conn {
	suite.Root(t)
	host := hosts.Add(1)
	port := fmt.Sprint(":", 5000+host)
	var servers []netip.AddrPort
	for i, h := range handlers {
		if servers = append(servers, netip.MustParseAddrPort(fmt.Sprintf("127.1.%d.%d:53", host, i+1))); h != nil {
			netlab.ServeDNS(t, nil, servers[i].String(), h)
		}
	}
	f.SetServers(servers)
	udp, err := net.ListenUDP("udp4", &net.UDPAddr{Port: 5000 + int(host)})
	must(t, err)
	must(t, ipv4.NewPacketConn(udp).SetControlMessage(ipv4.FlagDst, true))
	tcp, err := net.Listen("tcp4", port)
	must(t, err)
	var serving sync.WaitGroup
	serving.Go(func() { f.ServeTCP(t.Context(), tcp) })
	serving.Go(func() {
		if err := f.ServeUDP(t.Context(), udp); err != nil {
			t.Error(err)
		}
	})
	conn, err := net.Dial(network, "127.0.0.2"+port)
	must(t, err)
	t.Cleanup(func() { conn.Close(); serving.Wait(); udp.Close(); f.SetServers(nil) })
	must(t, conn.SetDeadline(time.Now().Add(time.Minute)))
	return conn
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
	const slow = 5
	for _, network := range []string{"udp", "tcp"} {
		t.Run(network, func(t *testing.T) {
			release := make(chan struct{})
			conn := connect(t, network, func(q, r *dns.Message) bool {
				if netlab.DNSName(q) == "www.test" {
					<-release
				}
				return everyName(q, r)
			})
			for range slow {
				must(t, netlab.WriteDNS(conn, message(t, unchanged)))
			}
			queries := make([]*dns.Message, count)
			for i := range queries {
				queries[i] = netlab.DNSQuery(fmt.Sprint(i, ".test"), dns.TypeA)
				queries[i].ID = uint16(i)
			}
			replies, err := netlab.AskDNS(conn, queries...)
			if stream, ok := conn.(*net.TCPConn); ok {
				_ = stream.CloseWrite() // the last replies must still come
			}
			close(release)
			must(t, err)
			for _, r := range replies {
				if len(r.Answers) != 1 || r.Answers[0].Header.Name.String() != fmt.Sprint(r.ID, ".test.") {
					t.Fatalf("a query got %v", r)
				}
			}
			for range slow {
				if last, err := netlab.ReadDNS(conn); err != nil || len(answerOf(last).Addresses) != 1 {
					t.Fatalf("a slow query got %q, %v", last, err)
				}
			}
		})
	}
}
