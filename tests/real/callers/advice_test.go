//go:build callers

package main

import (
	"net/netip"
	"os"
	"regexp"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// follow pastes the command of doctor's only finding.
func follow(t *testing.T, n *node.Node, before string) {
	t.Helper()
	t.Setenv("SUDO_UID", "")
	found := n.Doctor(t)
	if len(found) != 1 || !strings.Contains(found[0], before) {
		t.Fatalf("doctor finds %q, want one finding with %q", found, before)
	}
	_, command, _ := strings.Cut(found[0], before)
	netlab.Shell(t, command)
}

// strangers have addresses of the pools, or a link with a name like mknet's.
type strangers struct {
	onUplink, onBridge *netlab.Namespace
	server             string // of the host, behind the firewall
}

var strangerAddresses = []string{"10.66.9.9", "172.30.9.9"}

func newStrangers(t *testing.T, n *node.Node) strangers {
	s := strangers{n.Internet, netlab.New(t), netlab.ServeTCP(t, nil, netlab.HostAddr+":7777")}
	for _, address := range strangerAddresses {
		s.onUplink.Run(t, "ip", "address", "add", address+"/32", "dev", "inet0")
	}
	netlab.Shell(t, `ip link add lxcbr0 up type veth peer eth0 netns $0; ip address add 10.0.3.1/24 dev lxcbr0
		ip -n $0 link set eth0 up; ip -n $0 address add 10.0.3.2/24 dev eth0; ip -n $0 route add default via 10.0.3.1`,
		s.onBridge.Name)
	t.Cleanup(func() { netlab.Run(t, "ip", "link", "del", "lxcbr0") })
	return s
}

func (s strangers) wantShutOut(t *testing.T) {
	t.Helper()
	for _, address := range strangerAddresses {
		if netlab.ProbeTCP(s.onUplink, netip.MustParseAddr(address), s.server) == nil {
			t.Errorf("the stranger %s reaches the host", address)
		}
	}
	netlab.MustNotConnect(t, s.onBridge, s.server)
}

const defaultPool = `pools: [{name: pods, prefix: 10.66.0.0/16, prefix6: "fd00:66::/64"}]`

func TestAdviceForFirewalld(t *testing.T) {
	n := node.Beside(t, defaultPool, node.ChildPool6)
	n.AddUplink6(t)
	t.Cleanup(func() { n.AwaitRepair(t) }) // the end of firewalld flushes all rules
	firewalld{}.start(t, n)
	n.Start(t)
	n.StartNames(t)
	s := newStrangers(t, n)
	pod, child := n.BootWorkload(t, "veth", "pod", nil), n.BootWorkload(t, "multikernel", "child", nil)
	netlab.ServeTCP(t, child.Namespace, ":80")
	netlab.Run(t, n.Daemon, "policy", "allow", "child", "-p", "0.0.0.0:8000:80", "--config", n.Config)
	works := func() {
		t.Helper()
		for _, f := range netlab.Families {
			n.ConnectIn(t, pod, f)
			n.ConnectIn(t, child, f)
		}
		netlab.MustConnect(t, pod.Namespace, s.server)
		netlab.MustConnect(t, n.Internet, netlab.HostAddr+":8000")
		s.wantShutOut(t)
		n.AwaitRepair(t)
		n.DoctorSilent(t)
	}
	netlab.MustNotConnect(t, pod.Namespace, netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":81"))
	follow(t, n, "trust mknet's links: ")
	works()
}

func TestAdviceForUFW(t *testing.T) {
	n := node.Beside(t, defaultPool, "resolver: {nameservers: ["+netlab.HostAddr+"]}")
	netlab.Shell(t, "cp -a /etc/ufw $0; mount --bind $0 /etc/ufw; ufw logging off; ufw --force enable", t.TempDir()+"/ufw")
	defer netlab.Shell(t, "ufw --force disable; umount /etc/ufw")
	n.AddUplink6(t)
	n.Start(t)
	s := newStrangers(t, n)
	pod := n.BootWorkload(t, "veth", "pod", nil)
	dns := netlab.ServeTCP(t, nil, netlab.HostAddr+":53")
	follow(t, n, "accept these packets: ")
	netlab.MustConnect(t, pod.Namespace, dns)
	netlab.MustNotConnect(t, pod.Namespace, s.server)
	strangers{s.onUplink, s.onBridge, dns}.wantShutOut(t)

	t.Log("the manual")
	manual, err := os.ReadFile("../../../docs/install.md")
	netlab.Must(t, err)
	command := regexp.MustCompile("`ufw (allow [^`]*)`").FindStringSubmatch(string(manual))[1]
	netlab.Shell(t, "ufw "+command)
	netlab.MustConnect(t, pod.Namespace, s.server)
	s.wantShutOut(t)
	n.DoctorSilent(t)
}
