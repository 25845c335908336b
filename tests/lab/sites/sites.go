package sites

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"log"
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
	"mknet/tests/lab/process"
	"mknet/tests/lab/suite"
)

// The CDN's addresses. Names that begin with "far." have the second one, all others the first.
var (
	addresses    = map[netlab.Family]string{netlab.IPv4: "203.0.113.1", netlab.IPv6: "2001:db8:77::1"}
	farAddresses = map[netlab.Family]string{netlab.IPv4: "203.0.113.2", netlab.IPv6: "2001:db8:77::2"}
)

// Address returns the CDN's address for a name.
func Address(f netlab.Family, name string) string {
	if strings.HasPrefix(name, "far.") {
		return farAddresses[f]
	}
	return addresses[f]
}

// CDN is a dual-stack node with a resolver. Its internet resolves every name that does not begin with
// "not-in-dns.", and publishes HTTP/3 and ECH keys for it.
type CDN struct {
	*node.Node
	Resolver *process.Process
}

// New starts the node.
func New(t *testing.T, config ...string) *CDN {
	c := Around(t, node.NewDual(t, append(config, "names: {servers: ["+netlab.InternetAddr+"]}")...))
	c.Resolver = c.StartNames(t)
	return c
}

// Around is New for a node that runs already. It starts no resolver.
func Around(t *testing.T, n *node.Node) *CDN {
	c := &CDN{Node: n}
	c.Internet.Run(t, "sh", "-ec", "ip link set lo up; ip route add local 203.0.113.0/24 dev lo; ip route add local 2001:db8:77::/64 dev lo")
	zone := netlab.DNSZone(60, func(name string) []string {
		if target, isAlias := strings.CutPrefix(name, "alias-of."); isAlias {
			return []string{target}
		}
		if strings.HasPrefix(name, "not-in-dns.") {
			return nil
		}
		return []string{Address(netlab.IPv4, name), Address(netlab.IPv6, name)}
	})
	netlab.ServeDNS(t, c.Internet, node.DNSServer, func(query, reply *dns.Message) bool {
		if q := query.Questions[0]; q.Type == dns.TypeHTTPS {
			reply.Answers = []dns.Resource{{Header: dns.ResourceHeader{Name: q.Name, Class: q.Class}, Body: &dns.HTTPSResource{SVCBResource: dns.SVCBResource{
				Priority: 1, Target: dns.MustNewName("."), Params: []dns.SVCParam{{Key: dns.SVCParamALPN, Value: []byte("\x02h3")}, {Key: dns.SVCParamECH, Value: echKeys()}},
			}}}}
			return true
		}
		if q := query.Questions[0]; q.Type == dns.TypeSRV && netlab.DNSName(query) == "_http._tcp.deb.ok.test" {
			mirror := &dns.SRVResource{Port: 80, Target: dns.MustNewName("cdn.ok.test.")}
			reply.Answers = []dns.Resource{{Header: dns.ResourceHeader{Name: q.Name, Class: q.Class}, Body: mirror}}
			return true
		}
		return zone(query, reply)
	})
	return c
}

// echKeys returns an ECHConfigList whose outer name is public.test.
func echKeys() []byte {
	contents := append(append([]byte{1, 0, 0x20, 0, 32}, make([]byte, 32)...), "\x00\x04\x00\x01\x00\x01\x00\x0bpublic.test\x00\x00"...)
	contents[5] = 9 // the base point of X25519
	return append([]byte{0, byte(len(contents) + 4), 0xfe, 0x0d, 0, byte(len(contents))}, contents...)
}

// Listen listens in both families until the test ends.
func Listen(t *testing.T, ns *netlab.Namespace, port int) (l net.Listener) {
	var err error
	ns.Do(t, func() { l, err = net.Listen("tcp", fmt.Sprint(":", port)) })
	netlab.Must(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

// Serve serves HTTPS for all names. A page has the server name and the client's address.
// config may be nil.
func Serve(t *testing.T, ns *netlab.Namespace, port int, config *tls.Config) *httptest.Server {
	s := &httptest.Server{Listener: Listen(t, ns, port), TLS: config, Config: &http.Server{
		ErrorLog: log.New(io.Discard, "", 0),
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			client, _, _ := net.SplitHostPort(r.RemoteAddr)
			fmt.Fprintf(w, "site %s for %s", r.TLS.ServerName, client)
		}),
	}}
	s.StartTLS()
	t.Cleanup(func() { s.CloseClientConnections(); s.Config.Close() })
	return s
}

// Rule returns an egress rule for names, on the ports 443 to 449.
func Rule(protocol string, names ...string) string {
	return fmt.Sprintf(`{to: [{domain: "%s"}], protocol: %s, ports: [{portRange: {from: 443, to: 449}}]}`, strings.Join(names, `"}, {domain: "`), protocol)
}

// Allow sets a workload's own policy.
func (c *CDN) Allow(t *testing.T, w *node.Workload, egressDefault string, rules ...string) {
	t.Helper()
	c.Confine(t, w.Endpoint.ContainerID, fmt.Sprintf("{egressDefault: %s, egress: [%s]}", egressDefault, strings.Join(rules, ", ")))
}

// Resolve looks a name up in both families.
func Resolve(t *testing.T, w *node.Workload, name string) {
	t.Helper()
	conn := w.Dial(t, "udp", node.DNSServer)
	defer conn.Close()
	netlab.Must(t, conn.SetDeadline(time.Now().Add(node.Patience)))
	replies, err := netlab.AskDNS(conn, netlab.DNSQuery(name, dns.TypeA), netlab.DNSQuery(name, dns.TypeAAAA))
	if err != nil || replies[0].RCode != dns.RCodeSuccess {
		t.Fatalf("resolve %s: %v, %v", name, replies, err)
	}
}

// Dial connects to an address.
func Dial(t *testing.T, w *node.Workload, address string, port int) net.Conn {
	t.Helper()
	conn := w.Dial(t, "tcp", netlab.At(address, port))
	netlab.Must(t, conn.SetDeadline(time.Now().Add(3*node.Patience)))
	return conn
}

// Connect returns both ends of a connection to the listener, at this address.
func Connect(t *testing.T, w *node.Workload, address string, l net.Listener) (client, server net.Conn) {
	t.Helper()
	client = Dial(t, w, address, l.Addr().(*net.TCPAddr).Port)
	netlab.Must(t, l.(*net.TCPListener).SetDeadline(time.Now().Add(node.Patience)))
	server, err := l.Accept()
	netlab.Must(t, err)
	t.Cleanup(func() { server.Close() })
	netlab.Must(t, server.SetDeadline(time.Now().Add(3*node.Patience)))
	return client, server
}

// Carry fails the test unless the bytes get from one end to the other.
func Carry(t *testing.T, from, to net.Conn, b []byte) {
	t.Helper()
	_, err := from.Write(b)
	netlab.Must(t, err)
	got := make([]byte, len(b))
	if n, err := io.ReadFull(to, got); err != nil || !bytes.Equal(got, b) {
		t.Fatalf("%d of %d bytes have arrived: %v", n, len(b), err)
	}
}

// UseDNS makes the programs that the test starts ask the resolver.
func UseDNS(t *testing.T) {
	suite.Root(t)
	netlab.Must(t, os.WriteFile("/etc/resolv.conf", []byte("nameserver "+netlab.InternetAddr+"\noptions timeout:30\n"), 0o644))
}
