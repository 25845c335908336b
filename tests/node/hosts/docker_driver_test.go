package hosts

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
)

// These tests make the calls of dockerd. tests/real/callers/engines has the real one.

const (
	driverSubnet = `"NetworkID": "n1", "IPv4Data": [{"Pool": "172.25.0.0/24", "Gateway": "172.25.0.1/24"}]`
	driverMember = `"NetworkID": "n1", "EndpointID": "e1", "Interface": {"Address": "172.25.0.2/24"}`
)

func withOptions(options string) string {
	return driverSubnet + `, "Options": {"com.docker.network.generic": {` + options + `}}`
}

func TestDockerDriverRefuses(t *testing.T) {
	n := node.New(t)
	var long strings.Builder
	for i := range 20000 {
		fmt.Fprintf(&long, "n%d.example.org ", i)
	}
	for fields, words := range map[string]string{
		`]`:                                              "invalid character",
		`"NetworkID": "n1"`:                              "needs IPv4",
		driverSubnet + `, "NetworkID": "../n1"`:          "n1",
		withOptions(`"Allow": "example.org"`):            "want allow",
		withOptions(`"allow": ["example.org"]`):          "option generic",
		withOptions(`"allow": "example.org:0"`):          "1 to 65535",
		withOptions(`"allow": "` + long.String() + `"`):  "too long",
		strings.ReplaceAll(driverSubnet, ".25.", ".30."): "child pool",
		withOptions(`"allow": "example.org"`) + `, "Options": {"com.docker.network.internal": true}`: "internal network",
	} {
		node.CallDriver(t, "CreateNetwork", fields, words)
	}
	node.CallDriver(t, "CreateEndpoint", driverMember, "create it again")
	node.CallDriver(t, "CreateNetwork", driverSubnet)
	node.CallDriver(t, "CreateEndpoint", driverMember)
	node.CallDriver(t, "Join", driverMember+`, "SandboxKey": "/run/docker/netns/later"`, "Docker 28")
	join := driverMember + fmt.Sprintf(`, "SandboxKey": %q`, netlab.New(t).Path())
	for binding, words := range map[string]string{
		`"Proto": 6`:                   "-p 8080:80",
		`"Proto": 132, "HostPort": 80`: "only TCP and UDP",
	} {
		node.CallDriver(t, "Join", join+`, "Options": {"com.docker.network.portmap": [{"Port": 80, `+binding+`}]}`, words)
	}

	listener, err := net.Listen("unix", "/run/docker.sock")
	netlab.Must(t, err)
	old := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Server", "Docker/26.1.5+dfsg1 (linux)")
	})}}
	old.Start()
	defer old.Close()
	node.CallDriver(t, "CreateNetwork", driverSubnet, "Docker 26.1.5", "Docker 28")
	node.CallDriver(t, "Join", join, "Docker 26.1.5")
	if left := n.List(t); len(left) > 0 {
		t.Errorf("a refused Join has left %v", left)
	}
}

func TestDaemonStartsWithoutTheDriver(t *testing.T) {
	n := node.Prepare(t)
	netlab.Must(t, os.MkdirAll(node.DriverSocket, 0o700))
	n.Start(t)
	n.Stop(t)
	netlab.Must(t, os.Remove(node.DriverSocket))
	other, err := net.Listen("unix", node.DriverSocket)
	netlab.Must(t, err)
	defer other.Close()
	n.Start(t)
	netlab.Contains(t, netlab.Run(t, "cat", n.Dir+"/mknetd.log"), "cannot use mknet", "another mknetd serves")
}

func TestDockerRelayAndSweep(t *testing.T) {
	n := node.New(t)
	netlab.ServeDNS(t, n.Internet, node.DNSServer, netlab.DNSZone(60, func(string) []string { return []string{"203.0.113.7"} }))
	sites.UseDNS(t)
	ns := netlab.New(t)
	ownServer := netlab.ListenUDP(t, ns, 53)
	node.CallDriver(t, "CreateNetwork", driverSubnet)
	node.CallDriver(t, "CreateEndpoint", driverMember)
	for range 2 { // dockerd joins an endpoint again if it removes a legacy link
		node.JoinDriver(t, ns, driverMember)
	}
	dial := func(network string) (conn net.Conn) {
		netlab.Must(t, ns.Enter(func() (err error) { conn, err = net.Dial(network, "127.0.0.11:53"); return err }))
		netlab.Must(t, conn.SetDeadline(time.Now().Add(node.Patience)))
		return conn
	}
	ownServer.Close() // without dockerd's DNAT it would get the relay's queries
	udp := dial("udp")
	for size := range 40 {
		_, err := udp.Write([]byte(strings.Repeat("\xc0", size+13)))
		netlab.Must(t, err)
	}
	for range 1000 {
		node.WantRCode(t, udp, "example.org", dns.RCodeSuccess)
	}

	n.Kill(t)
	netlab.Eventually(t, node.Patience, func() error { _, err := ns.Try("sh", "-c", "! ss -Hlun | grep :553"); return err })
	_, err := udp.Write([]byte("lost")) // an ICMP error would fail the socket's next call
	netlab.Must(t, err)
	n.Start(t)
	node.CallDriver(t, "GetCapabilities", "") // waits for the relays
	for _, conn := range []net.Conn{dial("tcp"), udp} {
		node.WantRCode(t, conn, "example.org", dns.RCodeSuccess)
		conn.Close()
	}

	ep := n.List(t)[0]
	ns.Remove(t)
	n.WaitDeleted(t, ep)
}
