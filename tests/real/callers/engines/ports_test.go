//go:build callers

package engines

import (
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// runEcho starts a container. Its port 7 tells a client its source, over TCP and UDP.
func (h *host) runEcho(t *testing.T, name, flags string) *netlab.Namespace {
	t.Helper()
	h.sh(t, fmt.Sprintf(`$E run -d --name %s %s box sleep 600
		ip netns attach %[1]s $($E inspect -f '{{.State.Pid}}' %[1]s)`, name, flags))
	t.Cleanup(func() { h.sh(t, "ip netns del "+name) })
	ns := &netlab.Namespace{Name: name}
	ns.Do(t, func() {
		tcp, err := net.Listen("tcp", ":7")
		netlab.Must(t, err)
		t.Cleanup(func() { tcp.Close() })
		go echoStreams(tcp)
		udp, err := net.ListenPacket("udp", ":7")
		netlab.Must(t, err)
		t.Cleanup(func() { udp.Close() })
		go echoDatagrams(udp)
	})
	return ns
}

func echoStreams(l net.Listener) {
	for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
		go func() {
			defer conn.Close()
			_, _ = fmt.Fprintln(conn, conn.RemoteAddr())
			_, _ = io.Copy(io.Discard, conn)
		}()
	}
}

func echoDatagrams(conn net.PacketConn) {
	for {
		_, client, err := conn.ReadFrom(make([]byte, 1))
		if err != nil {
			return
		}
		_, _ = conn.WriteTo([]byte(client.String()), client)
	}
}

// callEcho returns an open connection, and its source as the server sees it.
func callEcho(from *netlab.Namespace, network, address string) (conn net.Conn, source string, err error) {
	err = from.Enter(func() (err error) {
		conn, err = net.DialTimeout(network, address, node.Patience)
		return err
	})
	if err != nil {
		return nil, "", err
	}
	_ = conn.SetDeadline(time.Now().Add(node.Patience))
	if network == "udp" {
		_, _ = conn.Write([]byte("?")) // the read fails too
	}
	reply := make([]byte, 99)
	n, err := conn.Read(reply)
	if err != nil {
		conn.Close()
	}
	return conn, string(reply[:n]), err
}

func wantEcho(t *testing.T, from *netlab.Namespace, address string, port int, source ...string) {
	t.Helper()
	for _, network := range []string{"tcp", "udp"} {
		conn, seen, err := callEcho(from, network, netlab.At(address, port))
		netlab.Must(t, err)
		conn.Close()
		netlab.Contains(t, seen, source...)
	}
}

func echoPorts(published ...string) (flags string) {
	for _, at := range published {
		flags += fmt.Sprintf(" -p %s:7 -p %[1]s:7/udp", at)
	}
	return flags
}

func TestShortPortsAndDNSOfDocker(t *testing.T) {
	h := newHost(t, "docker")
	t.Run("internal", h.internalPublishesNothing)
	t.Run("addresses", func(t *testing.T) { h.portsAsOnABridge(t, "") })
	t.Run("policy", h.proxyObeysPolicy)
	t.Run("local DNS server", h.localDNSServer)
	t.Run("flush", func(t *testing.T) { h.portsComeBack(t, false) })
}

func TestPortsOfDocker(t *testing.T) {
	h := newHost(t, "docker")
	t.Run("addresses", func(t *testing.T) { h.portsAsOnABridge(t, "--ipv6") })
	t.Run("each rule", func(t *testing.T) { h.portsComeBack(t, true) })
	t.Run("priority", h.portsFollowTheRoute)
}

func TestPortsOfPodman(t *testing.T) {
	h := newHost(t, "podman")
	t.Run("internal", h.internalPublishesNothing)
	t.Run("each rule", func(t *testing.T) { h.portsComeBack(t, true) })
}

func (h *host) internalPublishesNothing(t *testing.T) {
	h.sh(t, `$E network create --internal cellar; $E network create -d mknet --internal data
		$E network create -d mknet -o allow=example.org front
		$E run --rm --network data -p 80 box true`)
	h.wantUnpublished(t, h.runEcho(t, "old", "--network cellar -p 7000:7"), 7000)
	db := h.runEcho(t, "db", "--network data"+echoPorts("7001"))
	netlab.MustNotConnect(t, nil, netlab.At(h.List(t)[0].Address.String(), 7))
	h.sh(t, "cat "+h.Dir+"/mknetd.log", "an internal network publishes no ports")
	open := false
	for _, step := range []string{"", "connect front", "disconnect data", "connect data", "disconnect front"} {
		if step != "" {
			h.sh(t, "$E network "+step+" db")
		}
		open = open != strings.HasSuffix(step, "front")
		if shown := h.sh(t, "mknetd endpoints"); strings.Contains(shown, "7001") != open {
			t.Errorf("after %q the port is open: %t, but:\n%s", step, open, shown)
		}
		if open {
			wantEcho(t, h.Internet, netlab.HostAddr, 7001, netlab.InternetAddr)
		} else {
			h.wantUnpublished(t, db, 7001)
		}
	}
}

func (h *host) wantUnpublished(t *testing.T, container *netlab.Namespace, port int) {
	t.Helper()
	address := netlab.At(netlab.HostAddr, port)
	if h.engine == "docker" {
		netlab.MustNotConnect(t, h.Internet, address)
		return
	}
	h.Internet.Do(t, func() { // podman's own socket takes the connection
		conn, err := net.DialTimeout("tcp", address, node.Patience)
		netlab.Must(t, err)
		defer conn.Close()
		if seen := container.Run(t, "ss", "-Htan", "dst", conn.LocalAddr().String()); seen != "" {
			t.Errorf("port %d leads to the container: %s", port, seen)
		}
	})
}

func (h *host) portsAsOnABridge(t *testing.T, flags string) {
	for i, driver := range []string{"bridge", "mknet -o allow=example.org"} {
		name := fmt.Sprint("like", i)
		all := 7100 + 10*i
		t.Log("driver", driver)
		h.sh(t, fmt.Sprintf("docker network create %s -d %s %s", flags, driver, name))
		ports := echoPorts(fmt.Sprint(all), netlab.At("::1", all+1), netlab.At("127.0.0.1", all+2), netlab.At("::", all+3))
		h.runEcho(t, name, "--network "+name+ports)
		for _, c := range []struct {
			from    *netlab.Namespace
			address string
			open    [4]bool
		}{
			{nil, "::1", [4]bool{true, true, false, true}},
			{nil, "127.0.0.1", [4]bool{true, false, true, false}},
			{nil, netlab.HostAddr6, [4]bool{true, false, false, true}},
			{h.Internet, netlab.HostAddr6, [4]bool{true, false, false, true}},
			{h.Internet, netlab.HostAddr, [4]bool{true, false, false, false}},
		} {
			for offset, open := range c.open {
				if open {
					wantEcho(t, c.from, c.address, all+offset)
				} else {
					netlab.MustNotConnect(t, c.from, netlab.At(c.address, all+offset))
				}
			}
		}
	}
}

func (h *host) portsFollowTheRoute(t *testing.T) {
	h.sh(t, "docker network create -d mknet low; docker network create -d mknet high")
	h.runEcho(t, "both", "--network low"+echoPorts("7400"))
	for _, step := range []struct{ command, publisher string }{
		{"connect --gw-priority 5 high", "high"},
		{"disconnect low", "high"},
		{"connect low", "high"},
		{"disconnect high", "low"},
	} {
		h.sh(t, "docker network "+step.command+" both")
		// dockerd stores a priority only after the Join, so the ports move at the next sweep.
		address := h.sh(t, "docker inspect -f '{{.NetworkSettings.Networks."+step.publisher+".IPAddress}}' both")
		h.await(t, "iptables -t nat -S MKNET_PORTS", "MKNET_PORTS -p tcp -m tcp --dport 7400 -j DNAT --to-destination "+address+":7")
		wantEcho(t, h.Internet, netlab.HostAddr, 7400, netlab.InternetAddr+":")
		wantEcho(t, nil, "::1", 7400)
	}
}

// The container has no IPv6, so its policy sees the host in place of a client.
func (h *host) proxyObeysPolicy(t *testing.T) {
	h.sh(t, "docker network create -d mknet shop")
	h.runEcho(t, "shop", "--network shop"+echoPorts("7200"))
	admit := func(peers string) {
		h.sh(t, "mknetd policy set shop -f "+netlab.WriteFile(t, "ingress: [{from: ["+peers+"]}]"))
	}
	wantReset := func(err error) {
		t.Helper()
		netlab.Contains(t, fmt.Sprint(err), "reset")
	}
	outside := netlab.At(netlab.HostAddr6, 7200)
	admit("{cidr: 0.0.0.0/0}, {cidr: '" + netlab.InternetAddr6 + "/128'}")
	open, _, err := callEcho(h.Internet, "tcp", outside)
	netlab.Must(t, err)
	defer open.Close()

	admit("{cidr: 0.0.0.0/0}")
	_, _, err = callEcho(h.Internet, "tcp", outside)
	wantReset(err)
	_, err = open.Read(make([]byte, 1))
	wantReset(err)
	wantEcho(t, nil, "::1", 7200)
}

const portRules = `for p in iptables ip6tables; do
	$p -t nat -S | sed -n "/MKNET_\(PORTS\|HAIRPIN\)/s/^-A/$p -t nat -D/p"; done | sort`

// delayPorts restarts mknetd with an iptables that runs a script before it writes the rules of published ports.
func (h *host) delayPorts(t *testing.T, script string) {
	real := h.sh(t, "command -v iptables-restore")
	wrapper := "#!/bin/sh\nrules=$(cat)\ncase $rules in *'-j DNAT'*)\n" + script + "\nesac\n" +
		`printf '%s\n' "$rules" | ` + real + ` "$@"`
	netlab.Must(t, os.WriteFile("/usr/local/sbin/iptables-restore", []byte(wrapper), 0o755))
	h.Stop(t)
	h.Start(t)
}

func (h *host) portsComeBack(t *testing.T, eachRule bool) {
	h.sh(t, "$E network create -d mknet --ipv6 -o allow=example.org back")
	h.runEcho(t, "back", "--network back"+echoPorts("7300"))
	before := h.sh(t, portRules)
	wantWhole := func() {
		t.Helper()
		h.await(t, portRules, before)
		h.AwaitRepair(t)
		wantEcho(t, h.Internet, netlab.HostAddr, 7300, netlab.InternetAddr+":")
		wantEcho(t, h.Internet, netlab.HostAddr6, 7300, netlab.InternetAddr6+"]")
		wantEcho(t, nil, "127.0.0.1", 7300)
	}
	for damage := range strings.Lines(before) {
		if eachRule && !strings.Contains(damage, " 71") { // of the earlier containers
			t.Log(damage)
			h.sh(t, damage)
			wantWhole()
		}
	}

	h.sh(t, "nft flush ruleset")
	wantWhole()

	t.Log("while the rules are missing, mknetd relays the clients of Docker")
	h.sh(t, "touch /opt/go")
	h.delayPorts(t, "until [ -e /opt/go ]; do sleep 0.1; done")
	h.AwaitRepair(t)
	defer h.sh(t, "touch /opt/go")
	h.sh(t, "rm /opt/go; iptables -t nat -F MKNET_PORTS")
	if h.engine == "docker" {
		h.await(t, "ss -Hltn sport 7300", "7300")
		wantEcho(t, h.Internet, netlab.HostAddr, 7300)
		wantEcho(t, nil, "127.0.0.2", 7300)
	}
	h.sh(t, "touch /opt/go")
	wantWhole()
}

func TestManyPortsOfDocker(t *testing.T) { manyPorts(t, "docker") }
func TestManyPortsOfPodman(t *testing.T) { manyPorts(t, "podman") }

func manyPorts(t *testing.T, engine string) {
	h := newHost(t, engine)
	h.delayPorts(t, "touch /opt/waits; until [ -e /opt/go ]; do sleep 0.1; done")
	defer h.sh(t, "touch /opt/go")
	h.sh(t, `$E network create -d mknet --ipv6 -o allow=example.org,example.net jobs
		$E run -d --name app --network jobs`+webServer)

	t.Log("a start that waits for iptables holds up no revoke")
	var start errgroup.Group
	start.Go(func() error {
		_, err := h.try("$E run -d --name media --network jobs -p 9000-9499:9000-9499/udp -p 7000-7499:1-500" + webServer)
		return err
	})
	h.await(t, "test -e /opt/waits", "")
	h.sh(t, "timeout 5 mknetd policy revoke --network jobs example.net")
	h.wantSites(t, "app", "org")
	h.sh(t, "touch /opt/go")
	netlab.Must(t, start.Wait())
	h.wantSites(t, "media", "org")

	h.sh(t, "mknetd endpoints", "7000-7499:1-500/tcp,9000-9499:9000-9499/udp")
	h.await(t, curl+"http://127.0.0.1:7079", "sibling")
	h.sh(t, "ip netns attach media $($E inspect -f '{{.State.Pid}}' media)")
	media := &netlab.Namespace{Name: "media"}
	media.Do(t, func() {
		server, err := net.ListenPacket("udp", ":9499")
		netlab.Must(t, err)
		t.Cleanup(func() { server.Close() })
		go echoDatagrams(server)
	})
	for host, client := range map[string]string{
		netlab.HostAddr:  netlab.InternetAddr,
		netlab.HostAddr6: netlab.InternetAddr6,
	} {
		conn, seen, err := callEcho(h.Internet, "udp", netlab.At(host, 9499))
		netlab.Must(t, err)
		conn.Close()
		netlab.Contains(t, seen, client)
	}
	h.sh(t, "ip netns del media; $E rm -f media app")
	h.fails(t, portRules+" | grep 'j DNAT'")
}
