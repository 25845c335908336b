package repair

import (
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// The probe and a trace each take their source port from a range of this size.
const firstProbePort, firstTracePort, portCount = 10000, 40000, 20000

// silentPort takes datagrams, and answers none.
const silentPort = 9

// crowd is a client with a UDP flow from each of many source ports.
type crowd struct {
	client *netlab.Namespace
	to     netip.AddrPort
	ports  []int
}

// newCrowd opens the flows of a range. If spare is true, it leaves each fourth port free.
func newCrowd(t *testing.T, client *netlab.Namespace, to string, first int, spare bool) crowd {
	t.Helper()
	c := crowd{client: client, to: netip.MustParseAddrPort(to)}
	for port := first; port < first+portCount; port++ {
		if !spare || port%4 != 0 {
			c.ports = append(c.ports, port)
		}
	}
	c.open(t)
	return c
}

// open begins the flows, which last until the test ends.
func (c crowd) open(t *testing.T) {
	t.Helper()
	const timeout = "/proc/sys/net/netfilter/nf_conntrack_udp_timeout"
	netlab.Must(t, os.WriteFile(timeout, []byte("900"), 0))
	t.Cleanup(func() {
		netlab.Must(t, os.WriteFile(timeout, []byte("30"), 0))
		netlab.Run(t, "conntrack", "-F")
	})
	const burst = 250 // the link of a child would drop a part of a long one
	for ports := range slices.Chunk(c.ports, burst) {
		c.send(t, ports...)
		netlab.Flush(t)
	}
	if missing := c.missing(t); len(missing) > 0 {
		t.Fatalf("the host lacks %d flows", len(missing))
	}
}

func (c crowd) send(t *testing.T, ports ...int) {
	t.Helper()
	netlab.Must(t, c.client.Enter(func() error {
		for _, port := range ports {
			conn, err := net.DialUDP("udp", &net.UDPAddr{Port: port}, net.UDPAddrFromAddrPort(c.to))
			if err != nil {
				return err
			}
			_, err = conn.Write([]byte("real"))
			conn.Close()
			if err != nil {
				return err
			}
		}
		return nil
	}))
}

// missing returns the ports for which the host's conntrack has no flow.
func (c crowd) missing(t *testing.T) []int {
	t.Helper()
	tracked := map[string]bool{}
	entries := netlab.Output(t, "conntrack", "-L", "-p", "udp", "--orig-dst", c.to.Addr().String(),
		"--orig-port-dst", strconv.Itoa(int(c.to.Port())))
	for line := range strings.Lines(entries) {
		_, rest, _ := strings.Cut(line, " sport=")
		port, _, _ := strings.Cut(rest, " ")
		tracked[port] = true
	}
	return slices.DeleteFunc(slices.Clone(c.ports), func(port int) bool { return tracked[strconv.Itoa(port)] })
}

// wantUnharmed demands that doctor finds nothing, and leaves all flows alone.
func (c crowd) wantUnharmed(t *testing.T, n *node.Node) {
	t.Helper()
	if found := n.Doctor(t, "probe"); len(found) > 0 {
		t.Errorf("doctor has a false alarm: %q", found)
	}
	if missing := c.missing(t); len(missing) > 0 {
		t.Errorf("the probe has ended the flows from the ports %v", missing)
	}
}

func TestProbeLeavesTheFlowsOfAnEndpointAlone(t *testing.T) {
	n := node.NewDual(t, "auditInterval: 0s")
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		netlab.ListenUDPIn(t, n.Internet, f.Family, silentPort)
		w := n.BootWorkload(t, "multikernel", "busy"+f.String(), nil)
		newCrowd(t, w.Namespace, netlab.At(f.Internet, silentPort), firstProbePort, false).wantUnharmed(t, n)
	})
}

func TestProbeLeavesTheClientsOfAPortAlone(t *testing.T) {
	n := node.New(t, "auditInterval: 0s", "probePeers: ["+netlab.At(netlab.InternetAddr, 443)+"]")
	w := n.BootWorkload(t, "multikernel", "server", nil)
	netlab.ListenUDP(t, w.Namespace, silentPort)
	netlab.Run(t, n.Daemon, "policy", "allow", "server", "--config", n.Config, "-p", "0.0.0.0:8083:9/udp")
	newCrowd(t, n.Internet, netlab.At(netlab.HostAddr, 8083), firstProbePort, false).wantUnharmed(t, n)
}

// NAT has one port for this server, and a flow has it. So the host drops each new flow.
func TestProbeNamesANATWithoutAFreePort(t *testing.T) {
	n := node.New(t, quickAudit, node.PodPool)
	w := n.BootWorkload(t, "veth", "client", nil)
	netlab.ListenUDP(t, n.Internet, silentPort)
	withTable(t, `chain nat { type nat hook postrouting priority 50; udp dport 9 snat ip to `+
		netlab.At(netlab.HostAddr, 5000)+`; }`)
	c := crowd{
		client: w.Namespace,
		to:     netip.MustParseAddrPort(netlab.At(netlab.InternetAddr, silentPort)),
		ports:  []int{5000},
	}
	c.open(t)
	c.send(t, 5001)
	netlab.Flush(t)
	netlab.Contains(t, strings.Join(n.Doctor(t, "probe"), "\n"), "client", "step nat", "no free port", "more ports")

	netlab.Eventually(t, node.Patience, func() error {
		c.send(t, 5001)
		if ep := n.Endpoint(t, w.Endpoint.Generation); ep.OutageStep() != "nat" {
			return fmt.Errorf("its state is %q, want the step nat", ep.Degraded)
		}
		return nil
	})
}

// The programs look out for a lost probe for a minute. Meanwhile a real connection with its ports must work.
func TestLostProbeTakesNoPortAway(t *testing.T) {
	server := netlab.At(netlab.InternetAddr, 8080)
	n := node.New(t, "auditInterval: 0s", "probePeers: ["+server+"]", node.PodPool)
	netlab.ServeTCP(t, n.Internet, server)
	pod := n.BootWorkload(t, "veth", "pod", nil)
	withTable(t, `chain forward { type filter hook forward priority 0; oifname { "lxc-probe", "mkv-probe" } drop; }`)
	netlab.Contains(t, strings.Join(n.Doctor(t, "probe"), "\n"), "step reply")

	lost := n.Command("bpf", "dump", "trace_probe")
	var port int
	_, ports, _ := strings.Cut(lost, " source=")
	if _, err := fmt.Sscanf(ports, "%d destination=8080", &port); err != nil {
		t.Fatalf("%v in the lost probe: %s", err, lost)
	}
	netlab.Must(t, pod.Enter(func() error {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{Port: port}, Timeout: node.Patience / 2}
		conn, err := dialer.Dial("tcp", server)
		if err != nil {
			return err
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(node.Patience / 2))
		_, err = io.ReadAll(conn) // the server greets, and closes
		return err
	}))

	time.Sleep(time.Minute)
	netlab.Eventually(t, node.Patience, func() error {
		if lost := n.Command("bpf", "dump", "trace_probe"); strings.Contains(lost, "token=") {
			return fmt.Errorf("the programs still look out for %s", lost)
		}
		return nil
	})

	netlab.Contains(t, strings.Join(n.Doctor(t, "probe"), "\n"), "step reply")
	n.Stop(t)
	if lost := netlab.Run(t, n.Daemon, "bpf", "dump", "trace_probe", "--config", n.Config); lost != "" {
		t.Errorf("mknetd has stopped, and the programs still look out for %s", lost)
	}
	n.Start(t)
}

// The first trace leaves a conntrack entry. The second one must be a new connection all the same.
func TestEachTraceOfAPingIsNew(t *testing.T) {
	n := node.NewDual(t, "auditInterval: 0s")
	for _, kind := range node.Kinds() {
		n.BootWorkload(t, kind, kind, nil)
		t.Run(kind, func(t *testing.T) {
			for _, f := range netlab.Families {
				n.WantTrace(t, kind, f.Internet, "may ping")
			}
			withTable(t, "chain forward { type filter hook forward priority 0; ct state new drop; }")
			for _, f := range netlab.Families {
				n.WantTrace(t, kind, f.Internet, "no: ", "nft inet own forward")
			}
		})
	}
}

// Real flows have three of four ports. A try from one of these would pass the rule, and so miss it.
func TestProbeAndTraceTakeAFreePort(t *testing.T) {
	const tries = 5
	n := node.New(t, "auditInterval: 0s", node.PodPool)
	server := netlab.At(netlab.InternetAddr, silentPort)
	netlab.ListenUDP(t, n.Internet, silentPort)
	w := n.BootWorkload(t, "multikernel", "busy", nil)
	const noNewFlows = "chain forward { type filter hook forward priority 0; udp dport 9 ct status ! confirmed drop; }"
	t.Run("probe", func(t *testing.T) {
		c := newCrowd(t, w.Namespace, server, firstProbePort, true)
		withTable(t, noNewFlows)
		for range tries {
			c.send(t, firstProbePort) // it is free, so the probe has an attempt to repeat
			netlab.Flush(t)
			netlab.Contains(t, strings.Join(n.Doctor(t, "probe"), "\n"), "busy", server, "nft inet own forward")
		}
	})
	// The pod's kernel chooses the port. It avoids only the ports of open sockets.
	pod := n.BootWorkload(t, "veth", "pod", nil)
	pod.Run(t, "sysctl", fmt.Sprintf("net.ipv4.ip_local_port_range=%d %d", firstTracePort, firstTracePort+portCount-1))
	for name, sender := range map[string]*node.Workload{"busy": w, "pod": pod} {
		t.Run("trace from "+name, func(t *testing.T) {
			newCrowd(t, sender.Namespace, server, firstTracePort, true)
			withTable(t, noNewFlows)
			for range tries {
				netlab.Contains(t, n.Command("trace", name, server, "--proto", "udp"), "no: ", "nft inet own forward")
			}
		})
	}
}

func TestTraceSendsNothingIntoARealFlow(t *testing.T) {
	n := node.New(t, "auditInterval: 0s")
	server := netlab.At(netlab.InternetAddr, silentPort)
	netlab.ListenUDP(t, n.Internet, silentPort)
	newCrowd(t, n.BootWorkload(t, "multikernel", "busy", nil).Namespace, server, firstTracePort, false)
	netlab.Contains(t, n.Command("trace", "busy", server, "--proto", "udp"), "use nearly all source ports")
}
