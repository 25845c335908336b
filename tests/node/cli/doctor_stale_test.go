package cli

import (
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func TestDoctorNamesKeysThatAwaitARestart(t *testing.T) {
	n := node.New(t, node.PodPool)
	resolver := n.StartNames(t)
	want := func(ends ...string) {
		t.Helper()
		found := n.Doctor(t, "restart", "releases")
		if len(found) != len(ends) {
			t.Fatalf("doctor finds %q, want %q", found, ends)
		}
		for i, end := range ends {
			netlab.Contains(t, found[i], end+" -> ")
		}
	}
	add := func(line string) { netlab.Shell(t, "echo '"+line+"' >> "+n.Config) }
	add("quarantine: 30000ms # the default")
	want()
	add("hostAccess: allow")
	want("mknetd has read it: hostAccess")
	add("names: {rate: 9, keep: 2h}")
	want("mknetd has read it: hostAccess, names.rate", "DNS proxy has read it: names.keep, names.rate")
	n.Stop(t)
	n.Start(t)
	want("DNS proxy has read it: names.keep, names.rate")
	n.StartNames(t)
	netlab.Must(t, resolver.Stop())
	want()
}

// Step 2 of an upgrade relies on this.
func TestDoctorJudgesCNIKeysLikeADD(t *testing.T) {
	n := node.New(t, node.PodPool)
	for _, c := range []struct {
		key     string
		value   any
		refused bool
	}{
		{"dns", node.Keys{"searches": []string{"corp.example"}}, false},
		{"runtimeConfig", node.Keys{"bandwidth": node.Keys{"egress_rate": 1000}}, false},
		{"policy", nil, true},
		{"hostAccess", nil, true},
		{"capabilities", node.Keys{"polcy": true}, true},
		{"args", node.Keys{"cni": node.Keys{"policy": node.Keys{"egressDefault": "deny"}}}, true},
		{"mut", 1400, true},
	} {
		keys := node.Keys{"mode": "veth", c.key: c.value}
		n.InstallNetwork(t, keys)
		found := strings.Join(n.Doctor(t, "cni"), "\n")
		_, err := n.CNI(t, node.Call{Verb: "ADD", ContainerID: c.key, Netns: netlab.New(t).Path(), IfName: "eth0", Config: keys})
		if (err != nil) != c.refused || !strings.Contains(found, ": "+c.key) || strings.Contains(found, "refuses") != c.refused {
			t.Errorf("%v: ADD says %v, and doctor %q; want refused=%t", keys, err, found, c.refused)
		}
	}
}

// gVisor takes the address, and reads the frames from a packet socket.
func testDoctorSparesAPodWithItsOwnStack(t *testing.T, n *node.Node) {
	pod := netlab.New(t)
	n.AddPod(t, "web", pod)
	pod.Run(t, "ip", "addr", "flush", "dev", "eth0")
	n.DoctorNames(t, "lost its IPv4 address: web")
	var socket int
	var err error
	pod.Do(t, func() { socket, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0) })
	netlab.Must(t, err)
	defer unix.Close(socket)
	n.DoctorSilent(t)
}

// firewalld, Docker and wg-quick drop forged packets in prerouting, and a VPN adds routing rules.
func TestDoctorSparesFiltersForOthers(t *testing.T) {
	n := node.NewDual(t)
	w := n.BootWorkload(t, "veth", "web", nil)
	netlab.Run(t, "nft", `table inet other { chain pre { type filter hook prerouting priority 10
		meta nfproto ipv6 fib saddr . mark . iif oif missing drop
		iifname != "docker0" ip daddr 172.17.0.2 drop
		iifname != "wg0" ip daddr 10.8.0.2 fib saddr type != local drop
		ct state invalid drop
		tcp flags & (fin | syn | rst | ack) == 0 drop; }; }`)
	netlab.Shell(t, "ip rule add pref 9 from 192.0.2.0/24 prohibit")
	defer netlab.Shell(t, "nft delete table inet other; ip rule del pref 9")
	netlab.MustPing(t, w.Namespace, netlab.InternetAddr6)
	n.DoctorSilent(t)
}
