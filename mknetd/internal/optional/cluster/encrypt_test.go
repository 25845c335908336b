package cluster

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"mknet/mknetd/internal/kernel/tunnel"
	"mknet/mknetd/internal/kernel/tunnel/tunneltest"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// wakeDaemon saves the wait for the next check. The kernel does not report changes of WireGuard.
const wakeDaemon = "; ip route add blackhole 203.0.113.99; ip route delete 203.0.113.99"

func nothingInClear(t *testing.T, when string, captured func() []string) {
	t.Helper()
	if packets := captured(); len(packets) > 0 {
		t.Errorf("%s, the cable has:\n%s", when, strings.Join(packets, "\n"))
	}
}

// sendTo sends datagrams, which the sender's kernel may refuse.
func sendTo(t *testing.T, from *netlab.Namespace, to ...netip.Addr) {
	from.Do(t, func() {
		for _, a := range to {
			if c, err := net.Dial("udp", netlab.At(a.String(), 7000)); err == nil {
				_, _ = c.Write([]byte("secret"))
				c.Close()
			}
		}
	})
}

func TestEncryptionRollsOutAndBackWithoutLoss(t *testing.T) {
	suite.Target(t, "sweep")
	r := newRack(t)
	all := []*blade{r.plug(1), r.plug(2), r.plug(3)}
	rollOut("never", all...)
	const objects = "ip -o link show up | grep -o 'mknet-.*mtu [0-9]*'; ip route; bridge fdb show dev " + tunnel.Device + " | sort; nft -t list table " + tunnel.GuardTable
	pods := []rackPod{all[0].pod("a"), all[1].pod("b"), all[2].pod("c")}
	before := all[0].sh(objects)
	if strings.Contains(before, tunnel.WireGuardDevice) || r.keyOf("n1") != "" {
		t.Errorf("a node without encryption has the key %q, and:\n%s", r.keyOf("n1"), before)
	}
	captured, flows := r.capture(), netlab.NewFlows(t)
	for i, from := range pods {
		to := pods[(i+1)%len(pods)]
		from.reaches(t, to)
		flows.Allow("pod to pod", from.ns, to.ns, netlab.At(to.Addresses()[i%2].String(), 80))
	}
	flows.Allow("node to pod", all[0].ns, pods[1].ns, netlab.At(pods[1].Address.String(), 81))
	all[0].sh("iptables -t nat -I POSTROUTING -p tcp --dport 82 -j MASQUERADE") // as for a NodePort
	flows.Allow("masqueraded", pods[0].ns, pods[2].ns, netlab.At(pods[2].Address.String(), 82))
	if len(captured()) == 0 {
		t.Fatal("the capture sees nothing in clear")
	}

	rollOut("prefer", all[:2]...)
	all[0].counts("encrypted", 1)
	all[0].counts("clear", 1)
	all[0].doctorSays("between n1 and n3 (192.0.2.3), packets of pods travel in clear: the other node has published no key")
	rollOut("prefer", all[2])
	for _, b := range all {
		b.doctorSays("nothing is wrong")
	}
	flows.Wait()
	captured()
	key := r.keyOf("n1")
	rollOut("require", all...)
	if r.keyOf("n1") != key {
		t.Error("a restart has changed the key")
	}
	flows.Wait()
	rollOut("prefer", all...)
	flows.Wait()
	nothingInClear(t, "from prefer to require and back", captured)

	all[2].daemon.Kill() // so it goes on sending through WireGuard
	rollOut("never", all[:2]...)
	all[0].await("echo peers: $(wg show mknet-wg peers).", "peers: "+r.keyOf("n3")+".")
	flows.Wait()
	rollOut("never", all[2])
	for _, b := range all {
		b.await("ip link show "+tunnel.WireGuardDevice, "does not exist")
	}
	flows.Stop()
	all[0].await(objects, before)
}

// `make kernels` runs this test on a kernel's own WireGuard.
func TestTwoNodesEncrypt(t *testing.T) {
	r := newRack(t)
	one, two := r.plug(1), r.plug(2)
	rollOut("prefer", one)
	rollOut("require", two)
	a, b := one.pod("a"), two.pod("b")
	if a.MTUBytes != 1390 {
		t.Errorf("a new pod has the MTU %d", a.MTUBytes)
	}
	a.reaches(t, b)
	captured := r.capture()
	for _, to := range b.Addresses() {
		var atPod *net.UDPConn
		b.ns.Do(t, func() { atPod = open(t, to.String()) })
		for _, from := range []*netlab.Namespace{a.ns, one.ns} {
			for size := 1330; size < 1370; size++ { // around the MTU in both families, with each padding of WireGuard
				onlyMarkerArrives(t, from, atPod, datagram{to: to.String(), bytes: size})
			}
		}
		netlab.MustConnect(t, a.ns, netlab.ServeTCP(t, b.ns, netlab.At(to.String(), 80)))
	}
	one.sh("setpriv --reuid=101 --clear-groups bash -c 'exec 3<>/dev/tcp/" + b.Address.String() + "/80'")
	nothingInClear(t, "with all sizes", captured)

	rollOut("require", one)
	two.sh("iptables -I INPUT -i mknet-wg -j REJECT")
	sendTo(t, a.ns, b.Address)
	two.await("iptables -vnL INPUT | grep '^ *[1-9]'", "REJECT")
	two.sh("iptables -D INPUT -i mknet-wg -j REJECT; ip link delete mknet-wg")
	sendTo(t, b.ns, a.Addresses()...)
	two.offerDevice()
	b.reaches(t, a)
	nothingInClear(t, "with a refused packet and a deleted device", captured)

	one.daemon.Kill()
	for _, damage := range []string{"nft flush ruleset", "ip link delete mknet-wg", "ip link delete mknet-vxlan"} {
		one.sh(damage)
		sendTo(t, a.ns, b.Addresses()...)
		sendTo(t, one.ns, b.Addresses()...)
		nothingInClear(t, "without mknetd after "+damage, captured)
	}
	if sendTo(t, one.ns, two.Addr); len(captured()) == 0 {
		t.Error("the capture misses a packet to a node's own address")
	}
}

func TestRequireRepairsAndLeaksNothing(t *testing.T) {
	r := newRack(t)
	one, two := r.plug(1), r.plug(2)
	one.sh("ip link add vpn up type veth peer name far; ip link set far up; ip route add 10.0.0.0/8 dev vpn table 51820; ip rule add pref 32000 not fwmark 51820 lookup 51820") // as wg-quick
	captured := r.capture()
	rollOut(`require, clusterCIDRs: [10.244.0.0/16, "fd00:244::/32"]`, one, two)
	a, b := one.pod("a"), two.pod("b")
	a.reaches(t, b)
	key := r.keyOf("n2")
	r.setKey("n2", "")
	eventually(t, "the Node has its key again", func() bool { return r.keyOf("n2") == key })
	a.reaches(t, b)
	peer := "wg set mknet-wg peer " + key
	for _, damage := range []string{
		peer + " remove", peer + " allowed-ips 203.0.113.0/24", "wg genkey | wg set mknet-wg private-key /dev/stdin",
		"ip address flush mknet-wg", "sysctl net.ipv4.conf.mknet-wg.rp_filter=1", "ip link delete mknet-vxlan",
		fmt.Sprintf("bridge fdb replace %s dev mknet-vxlan dst %s", two.MAC(), two.Addr),
		"nft flush ruleset; ip route flush proto 110; ip -6 route flush proto 110",
	} {
		t.Log(damage)
		netlab.Must(t, one.daemon.Pause())
		one.sh(damage + wakeDaemon)
		sendTo(t, a.ns, b.Addresses()...)
		sendTo(t, one.ns, b.Addresses()...)
		sendTo(t, b.ns, a.Addresses()...)
		one.daemon.Signal(unix.SIGCONT)
		a.reaches(t, b)
		nothingInClear(t, "after "+damage, captured)
	}
	one.sh("wg set mknet-wg peer $(wg genkey | wg pubkey) allowed-ips 0.0.0.0/0; wg set mknet-wg fwmark 7" + wakeDaemon)
	one.await("wg show mknet-wg fwmark", "off")
	one.await("echo peers: $(wg show mknet-wg peers).", "peers: "+r.keyOf("n2")+".")
	sendTo(t, b.ns, netip.MustParseAddr("10.244.9.9"), netip.MustParseAddr("fd00:244:9::9"))
	nothingInClear(t, "with packets to the pods of an unknown node", captured)

	netlab.Must(t, one.daemon.Stop())
	one.sh(one.mknetd("purge --yes"))
	if left := one.sh("ip link; ip route show table all; nft list tables"); strings.Contains(left, "mknet") || strings.Contains(left, "10.244.") || strings.Contains(left, "fd00:244:") {
		t.Errorf("purge leaves:\n%s", left)
	}
}

func TestDamagedKeyOfNodeLosesNoPacket(t *testing.T) {
	r := newRack(t)
	one, two := r.plug(1), r.plug(2)
	rollOut("prefer", two)
	rollOut("require", one) // it is ready when both encrypt
	a, b := one.pod("a"), two.pod("b")
	two.daemon.Kill() // or it would write its key again
	key, flows := r.keyOf("n2"), netlab.NewFlows(t)
	flows.Allow("pod to pod", a.ns, b.ns, netlab.At(b.Address.String(), 80))
	for _, c := range []struct{ mode, annotation, state string }{{"require", "", "blocked"}, {"prefer", "damaged", "clear"}} {
		if c.mode == "prefer" {
			rollOut(c.mode, one)
		}
		r.setKey("n2", c.annotation)
		one.counts(c.state, 1)
		one.sh("wg set mknet-wg peer $(wg genkey | wg pubkey)" + wakeDaemon) // its removal shows that drainTime is over
		one.await("echo peers: $(wg show mknet-wg peers).", "peers: "+key+".")
		flows.Wait()
	}
	flows.Stop()
	r.tell("DELETED", "nodes", r.object("n2"))
	one.await("echo peers: $(wg show mknet-wg peers).", "peers: .")
}

func TestRequireTakesOnlyEncryptedPacketsOfKernels(t *testing.T) {
	suite.Slow(t)
	r := newRack(t)
	one, two := r.plug(1), r.plug(2)
	rollOut("require", one, two)
	a, b := one.pod("a"), two.pod("b")
	a.reaches(t, b)
	var atPod *net.UDPConn
	b.ns.Do(t, func() { atPod = open(t, b.Address.String()) })
	frame := tunneltest.Frame(two.Node, "10.244.1.77", atPod.LocalAddr().(*net.UDPAddr))
	send := func(uid int, to netip.Addr, link string) {
		cmd := one.command(fmt.Sprintf("setpriv --reuid=%d --clear-groups socat -u - UDP-SENDTO:%s:4789,so-bindtodevice=%s", uid, to, link))
		cmd.Stdin = strings.NewReader(string(frame))
		if out, err := cmd.CombinedOutput(); err != nil && (uid == 0 || !strings.Contains(string(out), "sendto")) {
			t.Fatalf("%v: %s", err, out)
		}
	}
	marker := datagram{from: a.Address.String(), to: b.Address.String()}
	send(101, two.TunnelAddr(), tunnel.WireGuardDevice)
	onlyMarkerArrives(t, a.ns, atPod, marker)
	one.daemon.Kill()
	one.sh("nft delete table " + tunnel.GuardTable)
	send(0, two.Addr, "eth0")
	onlyMarkerArrives(t, a.ns, atPod, marker)
	send(0, two.TunnelAddr(), tunnel.WireGuardDevice)
	_ = atPod.SetReadDeadline(time.Now().Add(time.Minute))
	if _, err := atPod.Read(make([]byte, 9)); err != nil {
		t.Errorf("the same frame from root through WireGuard: %v", err)
	}
}

func TestPreferLosesNothingBehindFirewalls(t *testing.T) {
	r := newRack(t)
	one, two := r.plug(1), r.plug(2)
	two.sh("iptables -A INPUT -p udp --dport 4789 -s 192.0.2.0/24 -j ACCEPT; iptables -A INPUT -p udp -j DROP")
	rollOut("prefer", one, two)
	a, b := one.pod("a"), two.pod("b")
	flows := netlab.NewFlows(t)
	flows.Allow("pod to pod", a.ns, b.ns, netlab.At(b.Address.String(), 80))
	one.doctorSays("between n1 and n2", "in clear: WireGuard gets no handshake", "open UDP port 9109")
	two.sh("iptables -I INPUT -p udp --dport 9109 -j ACCEPT")
	one.doctorSays("between n1 and n2", "in clear: WireGuard works, but", "on the interface mknet-wg")
	flows.Wait()
	two.sh("iptables -I INPUT -i mknet-wg -p udp --dport 4789 -j ACCEPT")
	one.doctorSays("nothing is wrong")
	flows.Stop()
}

func TestNodeWithoutWireGuard(t *testing.T) {
	r := newRack(t)
	one, two := r.plug(1), r.plug(2)
	why := "CONFIG_WIREGUARD"
	if !r.standIn {
		why = "as a WireGuard device"
		one.sh("ip link add mknet-wg type veth peer name far")
	}
	one.launch("prefer")
	rollOut("prefer", two)
	a, b := one.pod("a"), two.pod("b")
	a.reaches(t, b)
	one.doctorSays("between n1 and n2", "in clear", why)

	one.launch("require")
	one.await(one.mknetd("ready"), "kubernetes.encrypt is require", why)
	one.counts("blocked", 1)
	captured := r.capture()
	sendTo(t, a.ns, b.Addresses()...)
	nothingInClear(t, "without WireGuard", captured)

	netlab.ListenUDP(t, one.ns, wirePort) // the operator's own WireGuard
	one.sh("ip link delete mknet-wg || true")
	one.offerDevice()
	one.await(one.mknetd("ready"), "kubernetes.wireguardPort")
	one.launch("require, wireguardPort: 9110") // without a session, it needs the other node on that port
	rollOut("require, wireguardPort: 9110", two)
	a.reaches(t, b)
}

func TestStaleNodesSpareEncryptedOnes(t *testing.T) {
	r := newRack(t)
	one, two := r.plug(1), r.plug(2)
	// A cloud's NAT has the address of n2.
	two.sh("ip address add 172.16.0.2 dev eth0; ip address delete 192.0.2.2/32 dev eth0")
	shell(t, nil, `ip route add 172.16.0.2 dev n2; iptables -t nat -A PREROUTING -d 192.0.2.2 -j DNAT --to 172.16.0.2
		iptables -t nat -A POSTROUTING -s 172.16.0.2 -j SNAT --to 192.0.2.2`)
	lost, err := wgtypes.GeneratePrivateKey()
	netlab.Must(t, err)
	r.register("replaced", machineWith("192.0.2.2", "10.244.7.0/24"), lost.PublicKey().String())
	rollOut("prefer", one, two)
	one.counts("encrypted", 1)
	two.counts("encrypted", 1)
	a, b := one.pod("a"), two.pod("b")
	captured, flows := r.capture(), netlab.NewFlows(t)
	flows.Allow("pod to pod", a.ns, b.ns, netlab.At(b.Address.String(), 80))
	rollOut("require", one, two)
	for i, key := range []string{r.keyOf("n1"), r.keyOf("n2"), "\x1b[2J", wgtypes.Key{}.String(), ""} {
		m := machineWith(fmt.Sprint("192.0.2.", 10+i), fmt.Sprintf("10.244.%d.0/24", 10+i))
		r.register(fmt.Sprint("x", i), m, key)
		one.counts("blocked", 2+i)
		sendTo(t, a.ns, m.TunnelAddr().Next())
	}
	const dropped = "), packets of pods are dropped, because they cannot be encrypted: "
	one.doctorSays("and replaced (192.0.2.2"+dropped+"two Nodes have the same address", "and x0 (192.0.2.10), x1 (192.0.2.11"+dropped+"two Nodes have the same key",
		"and x2 (192.0.2.12), x3 (192.0.2.13"+dropped+"the other Node's annotation", "and x4 (192.0.2.14"+dropped+"the other node has published no key")
	flows.Stop()
	nothingInClear(t, "beside stale Nodes", captured)
}
