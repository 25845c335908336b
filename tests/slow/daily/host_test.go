package daily

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containernetworking/cni/libcni"
	types100 "github.com/containernetworking/cni/pkg/types/100"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// conf is the configuration of a plugin.
type conf = map[string]any

type network struct {
	name, subnet, subnet6 string
	routes                []conf
}

var (
	first  = network{"first", "10.91.0.0/24", "fd00:91::/64", []conf{{"dst": "0.0.0.0/0"}, {"dst": "::/0"}}}
	second = network{"second", "10.92.0.0/24", "fd00:92::/64", nil}
)

func (n network) hostLocal() conf {
	return conf{"type": "host-local", "ranges": [][]conf{{{"subnet": n.subnet}}, {{"subnet": n.subnet6}}}, "routes": n.routes}
}

func (n network) prefix() string { return family.Pick(n.subnet, n.subnet6) }

func (n network) pool() string {
	return fmt.Sprintf("{name: %s, prefix: %s, prefix6: %q}", n.name, n.subnet, n.subnet6)
}

// host has one kind of network. The host, the internet and all pods run serve.
type host struct {
	plugin   func(network) conf
	mknet    *node.Node // nil: ptp
	internet *netlab.Namespace
	peer     *pod // for all situations
}

func (h *host) start(t *testing.T) {
	t.Helper()
	netlab.Must(t, netlab.AddUplink6(h.internet))
	t.Cleanup(func() { netlab.Run(t, "ip", "link", "del", netlab.UplinkName) }) // with its namespace it would go too late for the next test
	h.peer = h.pod(t)
	serve(t, nil)
	serve(t, h.internet)
}

// pod is an interface of a container.
type pod struct {
	*netlab.Namespace
	addr, gateway, mac, hostLink string

	result *types100.Result
	cni    *libcni.CNIConfig
	list   *libcni.NetworkConfigList
	call   *libcni.RuntimeConf
}

// pod starts a container in the first network, with more plugins behind the main one.
func (h *host) pod(t *testing.T, behind ...conf) *pod {
	t.Helper()
	return attach(t, container(t), "eth0", first, append([]conf{h.plugin(first)}, behind...)...)
}

func container(t *testing.T) *netlab.Namespace {
	t.Helper()
	ns := netlab.New(t)
	serve(t, ns)
	return ns
}

// delegated returns the main plugin with host-local, also on a host with pools.
func (h *host) delegated(n network) conf {
	c := h.plugin(n)
	delete(c, "pool")
	c["ipam"] = n.hostLocal()
	return c
}

// attach runs ADD through the library of the runtimes, and DEL at the end of the test.
func attach(t *testing.T, ns *netlab.Namespace, ifName string, n network, plugins ...conf) *pod {
	t.Helper()
	if plugins[0]["type"] == "ptp" { // else each of its pods waits for seconds
		for _, in := range []*netlab.Namespace{nil, ns} {
			sh(t, in, "sysctl net.ipv6.conf.default.accept_dad=0")
		}
	}
	text, err := json.Marshal(conf{"cniVersion": "1.1.0", "name": n.name, "plugins": plugins})
	netlab.Must(t, err)
	p := &pod{
		Namespace: ns, cni: libcni.NewCNIConfig([]string{filepath.Dir(netlab.Program(t, "ptp"))}, nil),
		call: &libcni.RuntimeConf{ContainerID: ns.Name, NetNS: ns.Path(), IfName: ifName},
	}
	p.list, err = libcni.NetworkConfFromBytes(text)
	netlab.Must(t, err)
	t.Cleanup(func() { p.del(t) })
	result, err := p.cni.AddNetworkList(t.Context(), p.list, p.call)
	netlab.Must(t, err)
	p.result, err = types100.GetResult(result)
	netlab.Must(t, err)
	p.chooseFamily()
	p.hostLink, p.mac = p.result.Interfaces[0].Name, p.result.Interfaces[1].Mac
	return p
}

func (p *pod) chooseFamily() {
	ip := p.result.IPs[0]
	if isIPv6() {
		ip = p.result.IPs[1]
	}
	p.addr, p.gateway = ip.Address.IP.String(), ip.Gateway.String()
}

// unplug runs DEL and waits for its effect, because mk-cni queues a DEL that takes long.
func (p *pod) unplug(t *testing.T) {
	t.Helper()
	p.del(t)
	eventually(t, p.Namespace, "ip link show "+p.call.IfName, "does not exist")
}

func (p *pod) del(t *testing.T) {
	t.Helper()
	netlab.Must(t, p.cni.DelNetworkList(context.Background(), p.list, p.call))
}

func (p *pod) check() error { return p.cni.CheckNetworkList(context.Background(), p.list, p.call) }

func portmap(protocol string, hostPort, podPort int) conf {
	ports := []conf{{"protocol": protocol, "hostPort": hostPort, "containerPort": podPort}}
	return conf{"type": "portmap", "backend": "iptables", "runtimeConfig": conf{"portMappings": ports}}
}

// leftAlone makes mknetd repair the pod, and fails the test if that changes its inside.
func (h *host) leftAlone(t *testing.T, p *pod) {
	t.Helper()
	if h.mknet == nil {
		return
	}
	const show = `ip -4 -o addr show scope global; ip -o link | grep -Eo 'mtu [0-9]+|ether [^ ]+'; ip route | sed 's/linkdown //'`
	before := sh(t, p.Namespace, show)
	sh(t, nil, "ip route del "+p.addr) // the last object of a repair
	eventually(t, nil, "ip route show "+p.addr, p.hostLink)
	if after := sh(t, p.Namespace, show); after != before {
		t.Errorf("the owner left\n%s\nand mknetd made it\n%s", before, after)
	}
}

// online checks TCP between the address in ns and the peer, the host and the internet.
func (h *host) online(t *testing.T, ns *netlab.Namespace, addr string) {
	t.Helper()
	for _, to := range []string{h.peer.addr, family.Host, family.Internet} {
		netlab.MustConnect(t, ns, netlab.At(to, 80))
	}
	netlab.MustConnect(t, nil, netlab.At(addr, 80))
	netlab.MustConnect(t, h.peer.Namespace, netlab.At(addr, 80))
}

// serve greets on TCP port 80. On UDP port 53 it replies with the sender's address, a
// space, and the query.
func serve(t *testing.T, ns *netlab.Namespace) {
	t.Helper()
	netlab.ServeTCP(t, ns, ":80")
	netlab.ServeTCP(t, ns, "[::]:80")
	serveUDP(t, ns, "udp4")
	serveUDP(t, ns, "udp6")
}

func serveUDP(t *testing.T, ns *netlab.Namespace, network string) {
	t.Helper()
	var c net.PacketConn
	var err error
	ns.Do(t, func() { c, err = net.ListenPacket(network, ":53") })
	netlab.Must(t, err)
	done := make(chan struct{})
	t.Cleanup(func() { c.Close(); <-done })
	go func() {
		defer close(done)
		buf := make([]byte, 1<<16)
		for {
			n, from, err := c.ReadFrom(buf)
			if err != nil {
				return
			}
			_, _ = c.WriteTo(fmt.Appendf(nil, "%s %s", from, buf[:n]), from) // query notices a loss
		}
	}()
}

// query sends one datagram from a new socket, and returns the source that the server saw.
func query(t *testing.T, ns *netlab.Namespace, sourcePort int, server, text string) (source string) {
	t.Helper()
	var err error
	ns.Do(t, func() { source, err = ask(sourcePort, server, text) })
	netlab.Must(t, err)
	return source
}

// ask is query in the namespace of the calling thread.
func ask(sourcePort int, server, text string) (string, error) {
	c, err := net.DialUDP(family.Pick("udp4", "udp6"), &net.UDPAddr{Port: sourcePort}, &net.UDPAddr{IP: net.ParseIP(server), Port: 53})
	if err != nil {
		return "", err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(node.Patience)) // fails only on a closed socket
	if _, err := c.Write([]byte(text)); err != nil {
		return "", err
	}
	buf := make([]byte, len(text)+64)
	n, err := c.Read(buf)
	source, echo, _ := strings.Cut(string(buf[:n]), " ")
	if err == nil && echo != text {
		err = fmt.Errorf("%s returned %d other bytes for %d", server, len(echo), len(text))
	}
	return source, err
}

// sh runs commands in a namespace (nil: the host), see inFamily.
func sh(t *testing.T, ns *netlab.Namespace, commands string) string {
	t.Helper()
	return ns.Run(t, "sh", "-ec", inFamily(commands))
}

// eventually repeats a command until its output has the text.
func eventually(t *testing.T, ns *netlab.Namespace, command, text string) {
	t.Helper()
	netlab.Eventually(t, node.Patience, func() error {
		if out := sh(t, ns, command+" 2>&1 || true"); !strings.Contains(out, inFamily(text)) {
			return fmt.Errorf("%s does not show %q:\n%s", command, text, out)
		}
		return nil
	})
}
