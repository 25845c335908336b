package hostnames

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
)

// newHostProxyLab has a key that names the host's uplink in these families.
func newHostProxyLab(t *testing.T, families ...netlab.Family) *lab {
	key := "proxy:"
	for _, f := range families {
		key += fmt.Sprintf("\n- %q", hostProxy(f))
	}
	l := newLab(t, key)
	sites.Serve(t, l.Internet, 443, nil)
	sites.UseDNS(t)
	return l
}

func hostProxy(f netlab.Family) string { return netlab.At(f.Host, sites.HostProxyPort) }

func (b *box) toHostProxy(t *testing.T, f netlab.Family) client {
	t.Helper()
	conn := sites.Dial(t, b.Workload, f.Host, sites.HostProxyPort)
	return client{conn.(*net.TCPConn), bufio.NewReader(conn)}
}

// usesHostProxy wants ok.test in a tunnel and by a URL, and no other site.
func (b *box) usesHostProxy(t *testing.T, f netlab.Family) {
	t.Helper()
	tunnel := b.toHostProxy(t, f).send(t, connectTo("ok.test:443"))
	tunnel.head(t, http.StatusOK)
	netlab.Must(t, tunnel.handshake("ok.test"))
	page := b.toHostProxy(t, f).send(t, get("ok.test", "http://ok.test/")).gets(t, http.StatusOK)
	netlab.Contains(t, page, "site ok.test")
	b.toHostProxy(t, f).send(t, connectTo("bad.test:443")).isRefused(t)
}

func TestProxyOnTheHostServesEachKind(t *testing.T) {
	l := newHostProxyLab(t, netlab.Families...)
	sites.StartHostProxy(t, "squid")
	for _, kind := range node.Kinds() {
		l.Run(t, kind, func(t *testing.T) {
			b := &box{l.BootWorkload(t, kind, "box", node.Keys{"hostAccess": "deny"}), l, "box"}
			netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
				netlab.MustNotConnect(t, b.Namespace, hostProxy(f)) // without a list it would skip the relay
			})
			l.Confine(t, "box", "ok.test:80,443 "+netlab.IPv4.Uplink+":* ["+netlab.IPv6.Uplink+"]:*")
			netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
				b.usesHostProxy(t, f)
				netlab.MustNotConnect(t, b.Namespace, netlab.ServeTCP(t, nil, netlab.At(f.Host, 7000)))
			})
			l.WantTrace(t, "box", hostProxy(netlab.IPv4), "yes: ")
		})
	}
}

func TestRealProxiesOnTheHost(t *testing.T) {
	l := newHostProxyLab(t, netlab.IPv4)
	pod := l.bootBehind(t, "veth", "pod", "ok.test:80,443")
	t.Setenv("https_proxy", "http://"+hostProxy(netlab.IPv4))
	t.Setenv("no_proxy", "")
	job := func(site string) string {
		out, err := netlab.Try(l.Daemon, "run", "--config", l.Config, "--user", "nobody", "--allow", "ok.test",
			"--", "curl", "-sk", "https://"+site)
		return fmt.Sprint(out, err)
	}
	for name := range sites.HostProxies {
		t.Run(name, func(t *testing.T) {
			sites.StartHostProxy(t, name)
			pod.usesHostProxy(t, netlab.IPv4)
			netlab.Contains(t, job("ok.test"), "site ok.test")
			if out := job("bad.test"); strings.Contains(out, "site bad.test") {
				t.Errorf("the job has reached another site: %s", out)
			}
			if found := l.Doctor(t, "proxy"); len(found) > 0 {
				t.Errorf("the proxy works, but doctor finds %q", found)
			}
		})
	}
}

// The proxy listens on all addresses, and the pod may use the host.
func TestProxyOnTheHostHasNoSecondAddress(t *testing.T) {
	l := newHostProxyLab(t, netlab.Families...)
	sites.StartHostProxy(t, "squid")
	const addresses = "ip address $0 192.0.2.77/32 dev lo; ip address $0 2001:db8:99::77/128 dev lo"
	netlab.Shell(t, addresses, "add")
	t.Cleanup(func() { netlab.Shell(t, addresses, "delete") })
	open := l.BootWorkload(t, "veth", "open", nil)
	b := &box{l.BootWorkload(t, "veth", "box", nil), l, "box"}
	b.policy(t, "deny", "bad.test")
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		other := f.Pick("192.0.2.77", "2001:db8:99::77")
		b.usesHostProxy(t, f)
		netlab.MustNotConnect(t, b.Namespace, netlab.At(other, sites.HostProxyPort))
		netlab.MustConnect(t, b.Namespace, netlab.ServeTCP(t, nil, netlab.At(other, 7000)))
		sites.Dial(t, open, other, sites.HostProxyPort)
	})
	l.WantTrace(t, "box", netlab.At("192.0.2.77", sites.HostProxyPort), "no: ", "only at the address in the key proxy")
}

func TestProxyElsewhereLeavesTheHostsPortAlone(t *testing.T) {
	l := newLab(t, proxyKey)
	list := netlab.HostAddr + ":3128"
	server := netlab.ServeTCP(t, nil, list)
	netlab.MustConnect(t, l.bootBehind(t, "veth", "pod", list).Namespace, server)
	netlab.MustNotConnect(t, l.bootBehind(t, "tap", "child", list).Namespace, server)
}

func TestNameOfTheLoopbackIsNoProxy(t *testing.T) {
	n := node.Prepare(t)
	hosts := netlab.WriteFile(t, "127.0.1.1 myself\n"+netlab.HostAddr+" uplink\n")
	netlab.Must(t, unix.Mount(hosts, "/etc/hosts", "", unix.MS_BIND, ""))
	t.Cleanup(func() { netlab.Must(t, unix.Unmount("/etc/hosts", unix.MNT_DETACH)) })
	check := func(name string) string {
		config := n.Dir + "/other.yaml"
		netlab.Must(t, os.WriteFile(config, []byte("proxy: "+name+":3128"), 0o600))
		out, err := netlab.Try(n.Daemon, "config", "check", "--config", config)
		return fmt.Sprint(out, err)
	}
	netlab.Contains(t, check("myself"), "another address of this host")
	netlab.Contains(t, check("uplink"), "<nil>")
}
