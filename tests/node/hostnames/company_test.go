package hostnames

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
	"mknet/tests/lab/sites"
)

const (
	innerProxy   = "10.200.0.8"
	mockMetadata = "169.254.77.7"
	// outerName has no answer in the company's DNS, but the proxy knows it. No rule tells it from publicTwin.
	outerName, publicTwin = "outer.ok.test", "twin.ok.test"
	// welcome is each server's answer to its client's first bytes. It is longer than the start of a ServerHello.
	welcome = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nServer: a site of the company's lab\r\n\r\n"
)

var companyPorts = []int{22, 80, 443}

// company is a host with inner and outer sites, their DNS server, and a proxy that serves each request.
type company struct {
	*node.Node
	resolver *process.Process

	mu      sync.Mutex
	zone    map[string][]string
	queries []string
	ignores func(name string) bool // the DNS server sends no reply
	opening string                 // the proxy's answer to a CONNECT
}

// newCompany starts no DNS proxy.
func newCompany(t *testing.T, proxy string) *company {
	c := &company{
		Node: node.NewDual(t, "proxy: ["+proxy+":3128]", "metadataAddresses: ["+mockMetadata+"]",
			"names: {servers: ["+netlab.InternetAddr+"]}"),
		zone: map[string][]string{
			"ok.test":         {"203.0.113.10"},
			"api.ok.test":     {"203.0.113.11"},
			"bad.test":        {"203.0.113.12"},
			"alias.ok.test":   {"cdn.bad.test"},
			"cdn.bad.test":    {"203.0.113.13"},
			"mixed.ok.test":   {"203.0.113.14", "10.200.0.14"},
			publicTwin:        {"192.175.48.7"},
			"inside.ok.test":  {"10.200.0.19"},
			"wiki.corp.test":  {"10.200.0.20"},
			"hr.corp.test":    {"10.200.0.21"},
			"meta.corp.test":  {mockMetadata},
			"host.corp.test":  {netlab.HostAddr},
			"loop.ok.test":    {"127.0.0.1"},
			"proxy.corp.test": {innerProxy},
		},
		ignores: func(string) bool { return false },
		opening: "HTTP/1.1 200 OK\r\n\r\n",
	}
	c.Internet.Run(t, "sh", "-ec", "ip link set lo up; for range in 203.0.113.0/24 192.175.48.0/24 10.200.0.0/24 "+
		mockMetadata+"; do ip route add local $range dev lo; done")
	zone := netlab.DNSZone(1, func(name string) []string { return c.zone[name] })
	netlab.ServeDNS(t, c.Internet, node.DNSServer, func(query, reply *dns.Message) bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.queries = append(c.queries, netlab.DNSName(query))
		return !c.ignores(netlab.DNSName(query)) && zone(query, reply)
	})
	serveSites(t, c.Internet)
	return c
}

func (c *company) change(edit func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	edit()
}

func (c *company) wasAsked(name string) (asked bool) {
	c.change(func() { asked = slices.Contains(c.queries, name) })
	return asked
}

// addressesOf follows the aliases of a name or an address.
func (c *company) addressesOf(host string) (all []string) {
	if _, err := netip.ParseAddr(host); err == nil {
		return []string{host}
	}
	c.change(func() { all = c.zone[host] })
	if len(all) == 1 {
		return c.addressesOf(all[0])
	}
	return all
}

// acceptEach serves until the test ends, and then closes all connections.
func acceptEach(t *testing.T, ns *netlab.Namespace, port int, serve func(net.Conn)) {
	listener := sites.Listen(t, ns, port)
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go func() {
				defer conn.Close()
				context.AfterFunc(t.Context(), func() { conn.Close() })
				serve(conn)
			}()
		}
	}()
}

// serveSites answers each read with welcome. A nil namespace is the host.
func serveSites(t *testing.T, ns *netlab.Namespace) {
	for _, port := range companyPorts {
		acceptEach(t, ns, port, func(conn net.Conn) {
			for buffer := make([]byte, 4096); ; {
				if _, err := conn.Read(buffer); err != nil {
					return
				}
				_, _ = io.WriteString(conn, welcome) // the next read fails too
			}
		})
	}
}

// serveProxy plays a proxy without rules of its own, on all addresses of a namespace.
func (c *company) serveProxy(t *testing.T, ns *netlab.Namespace) {
	acceptEach(t, ns, proxyPort, func(client net.Conn) {
		in := bufio.NewReader(client)
		r, err := http.ReadRequest(in)
		if err != nil || r.Method == http.MethodOptions { // mknetd's check of health
			_, _ = io.WriteString(client, welcome) // the client sees the error
			return
		}
		all := c.addressesOf(strings.Replace(r.URL.Hostname(), outerName, publicTwin, 1))
		if len(all) == 0 {
			all = c.addressesOf(publicTwin)
		}
		server, err := dialIn(ns, "tcp", net.JoinHostPort(all[len(all)-1], r.URL.Port()), node.Patience)
		if err != nil {
			return
		}
		defer server.Close()
		if r.Method == http.MethodConnect {
			c.change(func() { _, _ = io.WriteString(client, c.opening) }) // the client sees the error
		} else {
			_ = r.Write(server) // the same
		}
		go carry(client, server) // it ends with the server's socket
		carry(server, in)
	})
}

// carry copies without splice, because Go keeps its pipes until a garbage collection, and netlab.Clean waits for that.
func carry(to io.Writer, from io.Reader) {
	_, _ = io.Copy(struct{ io.Writer }{to}, struct{ io.Reader }{from})
}

// dialIn may run in any goroutine. The connection ends after the limit.
func dialIn(ns *netlab.Namespace, network, address string, limit time.Duration) (conn net.Conn, err error) {
	err = ns.Enter(func() (err error) {
		conn, err = net.DialTimeout(network, address, limit)
		return err
	})
	if err != nil {
		return nil, err
	}
	return conn, conn.SetDeadline(time.Now().Add(limit))
}

// workload boots a pod with a list or a policy.
func (c *company) workload(t *testing.T, name, list string) *node.Workload {
	w := c.BootWorkload(t, "veth", name, nil)
	c.Confine(t, name, list)
	return w
}

// askProxy sends a CONNECT to the proxy at this address.
func askProxy(t *testing.T, w *node.Workload, proxy, target string) client {
	t.Helper()
	conn := sites.Dial(t, w, proxy, proxyPort)
	return client{conn.(*net.TCPConn), bufio.NewReader(conn)}.send(t, connectTo(target))
}

// isWelcome expects an open tunnel to a port without a check.
func (c client) isWelcome(t *testing.T) client {
	t.Helper()
	c.head(t, http.StatusOK)
	c.send(t, "hello").gets(t, http.StatusOK)
	return c
}
