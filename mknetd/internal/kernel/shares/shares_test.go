package shares

import (
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"mknet/mknetd/internal/kernel/conntrack"
	"mknet/tests/lab/netlab"
)

func TestMain(m *testing.M) { netlab.Main(m) }

// lab has two endpoints behind NAT with only 100 ports.
type lab struct {
	Keeper
	cfg                    Config
	internet, heavy, light *netlab.Namespace
}

func newLab(t *testing.T) *lab {
	l := &lab{internet: netlab.Uplink(t, 1500), heavy: netlab.New(t), light: netlab.New(t)}
	var addresses []netip.Addr
	for i, ns := range []*netlab.Namespace{l.heavy, l.light} {
		gateway, own := fmt.Sprintf("10.0.%d.1", i), fmt.Sprintf("10.0.%d.2", i)
		netlab.Veth(t, netlab.End{Link: fmt.Sprint("pod", i), Addr: gateway + "/24"}, netlab.End{NS: ns, Link: "eth0", Addr: own + "/24"})
		ns.AddRoute(t, netlab.Route{To: "0.0.0.0/0", Via: gateway, Link: "eth0"})
		addresses = append(addresses, netip.MustParseAddr(own))
	}
	netlab.Run(t, "sysctl", "-qw", "net.ipv4.ip_forward=1", "net.netfilter.nf_conntrack_udp_timeout=600", "net.netfilter.nf_conntrack_icmp_timeout=600")
	for _, protocol := range []string{"tcp", "udp", "icmp"} {
		netlab.Run(t, "iptables", "-t", "nat", "-A", "POSTROUTING", "-p", protocol, "-j", "MASQUERADE", "--to-ports", "10000-10099")
	}
	l.cfg = Config{Ports: 100, Endpoints: func() [][]netip.Addr { return slices.Collect(slices.Chunk(addresses, 1)) }, Log: slog.New(slog.DiscardHandler)}
	l.cfg.Name = netip.Addr.String
	t.Cleanup(func() { l.brakes.release() })
	return l
}

// sweepUntil sweeps until the table has at most so many entries.
func (l *lab) sweepUntil(t *testing.T, entries int) {
	t.Helper()
	netlab.Eventually(t, time.Minute, func() error {
		l.sweep(t.Context(), l.cfg, tableSize())
		if s := l.Status(); s.Err != nil || s.Most > entries {
			time.Sleep(200 * time.Millisecond)
			return fmt.Errorf("%+v", s)
		}
		return nil
	})
}

func dial(t *testing.T, ns *netlab.Namespace, network, address string) (c net.Conn) {
	t.Helper()
	var err error
	ns.Do(t, func() { c, err = net.DialTimeout(network, address, time.Minute) })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func TestTooManyOpenConnections(t *testing.T) {
	l := newLab(t)
	server := netlab.ServeTCP(t, l.internet, netlab.InternetAddr+":80")
	other := netlab.ServeTCP(t, l.internet, netlab.InternetAddr+":81")
	var held []net.Conn
	for range 94 {
		held = append(held, dial(t, l.heavy, "tcp4", server))
	}
	l.sweepUntil(t, 94)
	netlab.Run(t, "nft", "flush", "ruleset")
	netlab.Run(t, "iptables", "-t", "nat", "-A", "POSTROUTING", "-j", "MASQUERADE")
	netlab.MustNotConnect(t, l.heavy, server)
	netlab.MustConnect(t, l.heavy, other)
	netlab.MustConnect(t, l.light, server)
	for _, c := range held {
		_, _ = c.Read(make([]byte, 64)) // so that Close sends no RST
		c.Close()
	}
	l.sweepUntil(t, 75)
	netlab.MustConnect(t, l.heavy, server)
	if s := l.Status(); len(s.Restrictions) != 1 || s.Restrictions[0].Active || s.Cut != 0 || s.Retired == 0 {
		t.Errorf("want one restriction that has ended, and only closed connections evicted: %+v", s)
	}
	if tables := netlab.Run(t, "nft", "list", "tables"); strings.Contains(tables, "mknet") {
		t.Errorf("left: %s", tables)
	}
}

func TestFloodGivesPortsBack(t *testing.T) {
	l := newLab(t)
	netlab.MustPing(t, l.light, netlab.InternetAddr)
	ping := dial(t, l.heavy, "ip4:icmp", netlab.InternetAddr)
	for i := range byte(100) {
		_, _ = dial(t, l.heavy, "udp4", netlab.InternetAddr+":53").Write([]byte("?"))
		_, _ = ping.Write([]byte{8, 0, 0xf7, ^i, 0, i, 0, 0})
	}
	netlab.Eventually(t, time.Minute, func() error {
		if n := conntrack.Setting("count", 0); n < 190 {
			return fmt.Errorf("%d entries", n)
		}
		return nil
	})
	l.sweepUntil(t, 100)
	if rules := netlab.Run(t, "nft", "list", "ruleset"); !strings.Contains(rules, "udp dport 53 limit rate over 1000/second") || strings.Contains(rules, "10.0.1.2") {
		t.Errorf("want a brake for the flood alone:\n%s", rules)
	}
	// The alert about an endpoint at its limit must end with its DEL.
	l.cfg.Endpoints = func() [][]netip.Addr { return nil }
	if l.sweepUntil(t, 0); len(l.Status().Restrictions) > 0 {
		t.Errorf("without endpoints: %+v", l.Status())
	}
}
