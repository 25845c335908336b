package cluster

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"
	corev1 "k8s.io/api/core/v1"

	"mknet/spec/endpoint"
	"mknet/tests/lab/kube"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// searchDomains are those of a pod of the namespace shop in a cloud.
var searchDomains = []string{
	".shop.svc.cluster.local", ".svc.cluster.local", ".cluster.local", ".a.cloud.test", ".b.cloud.test", ".cloud.test",
}

// lookUp makes many lookups at once, with a new socket for each search domain. It fails at a lost reply.
func (b sandbox) lookUp(t *testing.T, name string, count int) {
	t.Helper()
	var conns []net.Conn
	b.Do(t, func() {
		for _, domain := range slices.Repeat(append(searchDomains, ""), count) {
			conn, err := net.Dial("udp", node.DNSServer)
			if err != nil {
				t.Error(err)
				return
			}
			conns = append(conns, conn)
			for _, kind := range []dns.Type{dns.TypeA, dns.TypeAAAA} {
				query, _ := netlab.DNSQuery(name+domain, kind).Pack()
				_, _ = conn.Write(query) // then the read fails too
			}
		}
	})
	for _, conn := range conns {
		netlab.Must(t, conn.SetDeadline(time.Now().Add(node.Patience)))
		for range 2 {
			_, err := conn.Read(make([]byte, 512))
			netlab.Must(t, err)
		}
		conn.Close()
	}
}

func (c sandboxes) eventsAbout(b sandbox) []string {
	c.api.mu.Lock()
	defer c.api.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.api.events), func(event string) bool {
		return !strings.Contains(event, string(b.pod.UID))
	})
}

func (noEndpoints) BeyondQueryRate(time.Duration) ([]endpoint.Endpoint, int) { return nil, 0 }

func TestDNSOfPods(t *testing.T) {
	suite.Slow(t)
	c := startSandboxes(t)
	c.Run(t, "rate", c.testQueryRate)
	c.Run(t, "node cache", c.testNodeCache)
}

func (c sandboxes) testQueryRate(t *testing.T) {
	busy := c.add(t, "shop", "busy", nil, allowKey, "one.example")
	busy.lookUp(t, "one.example", 500)
	busy.lookUp(t, "paste.example", 1)
	c.add(t, "shop", "wild", nil, allowKey, "*").lookUp(t, "one.example", 500)
	c.api.waitForEvent(t, "denied: paste.example")

	c.api.tell("ADDED", "clusternetworkpolicies", kube.AdminPolicy("names",
		"subject: {namespaces: {matchLabels: {kubernetes.io/metadata.name: loud}}}, "+
			"egress: [{action: Accept, to: [{domainNames: [one.example]}]}]"))
	loud := c.add(t, "loud", "loud", nil)
	flood := loud.Dial(t, "udp", node.DNSServer)
	eventually(t, "the flood has an Event", func() bool {
		for range 5000 {
			_, _ = flood.Write(slices.Repeat([]byte{0xff}, 1200)) // counts as three queries, and gets no reply
		}
		busy.lookUp(t, "one.example", 1)
		return len(c.eventsAbout(loud)) > 0
	})
	netlab.Contains(t, c.eventsAbout(loud)[0], "DNSRateLimited", "8000 a second", "names.rate")
	if got := c.eventsAbout(busy); len(got) != 1 || strings.Count(got[0], ".example") != 1 {
		t.Errorf("the busy pod has the Events %q", got)
	}
}

func (c sandboxes) testNodeCache(t *testing.T) {
	const db = "db.shop.svc.cluster.local"
	server := &corev1.Pod{TypeMeta: kube.Kinds["pods"], ObjectMeta: kube.Meta("pod", "kube-system", "dns")}
	kube.Read("{metadata: {labels: {k8s-app: coredns}}, status: {podIPs: [{ip: 10.244.9.2}]}}", server)
	server.Spec.NodeName = "there"
	c.api.tell("ADDED", "pods", server)
	confined := func(name string, cidrs ...string) sandbox {
		peers := ""
		for _, cidr := range cidrs {
			peers += fmt.Sprintf("{ipBlock: {cidr: '%s'}},", cidr)
		}
		spec := "{policyTypes: [Egress], egress: [{to: [" + peers + "]}]}"
		c.api.tell("ADDED", "networkpolicies", kube.NetworkPolicy(name, name, spec))
		probe := c.add(t, name, name+"-probe", nil)
		eventually(t, "its policy is in force", func() bool { return !probe.connects("203.0.113.9:80") })
		return c.add(t, name, name, nil, allowKey, db)
	}
	upstream := netlab.InternetAddr + "/32" // a query to it always gets a reply
	four := confined("four", upstream, "192.0.2.53/32")
	six := confined("six", upstream, "fd00:53::10/128")
	service := confined("service", upstream)
	closed := confined("closed", "192.0.2.54/32")

	netlab.Run(t, "sh", "-ec", `ip link add nodelocaldns type bridge
		ip link set nodelocaldns up
		ip address add 192.0.2.53/32 dev nodelocaldns; ip address add fd00:53::10/128 dev nodelocaldns nodad`)
	t.Cleanup(func() { _, _ = netlab.Try("ip", "link", "delete", "nodelocaldns") }) // after a failure
	eventually(t, "the cache is known", func() bool { return four.answered(t, db) && six.answered(t, db) })
	eventually(t, "the cache counts in IPv4", func() bool { return four.answeredAt(t, "192.0.2.53:53", db) })
	eventually(t, "the cache counts in IPv6", func() bool { return six.answeredAt(t, "[fd00:53::10]:53", db) })
	if service.answered(t, db) || closed.answeredAt(t, "192.0.2.53:53", db) {
		t.Error("a pod that may not ask the cache resolves a name of the cluster")
	}
	c.api.waitForEvent(t, db+" (by NetworkPolicy)")
	c.api.waitForEvent(t, "192.0.2.53:53/udp (by NetworkPolicy)")

	netlab.Run(t, "ip", "link", "delete", "nodelocaldns")
	eventually(t, "the right ends with the cache", func() bool { return !four.answered(t, db) })
}
