package policy

import (
	"net"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/dns/dnsmessage"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// A second guest gets the policy that was suggested for the first.
func TestFlowsSuggestAPolicy(t *testing.T) {
	n := node.New(t, node.PodPool)
	long := strings.Repeat("long-label.", 20) + "example"
	zone := map[string][]string{"a.example": {"203.0.113.1"}, "b.example": {"203.0.113.1"}, long: {"10.200.0.1"}, "unused.example": {"203.0.113.3"}}
	n.Internet.Run(t, "sh", "-ec", "for a in 203.0.113.1 203.0.113.2 203.0.113.3 10.200.0.1; do ip addr add $a dev lo; done")
	const service = "_db._tcp.example"
	netlab.ServeDNS(t, n.Internet, netlab.InternetAddr+":53", func(q, r *dnsmessage.Message) bool {
		if netlab.DNSName(q) != service {
			return netlab.DNSZone(0, func(name string) []string { return zone[name] })(q, r)
		}
		r.Answers = []dnsmessage.Resource{netlab.DNSRecord(service, 0, "b.example")}
		r.Answers[0].Body = &dnsmessage.SRVResource{Port: 80, Target: dnsmessage.MustNewName("b.example.")}
		return true
	})
	netlab.ServeTCP(t, n.Internet, ":80")
	netlab.ServeTCP(t, n.Internet, ":81")
	resolve := func(w *node.Workload, want dnsmessage.RCode, names ...string) {
		var c net.Conn
		var err error
		w.Do(t, func() { c, err = net.Dial("udp4", netlab.InternetAddr+":53") })
		netlab.Must(t, err)
		defer c.Close()
		for _, name := range names {
			kind := dnsmessage.TypeA
			if name[0] == '_' {
				kind = dnsmessage.TypeSRV
			}
			if replies, err := netlab.AskDNS(c, netlab.DNSQuery(name, kind)); err != nil || replies[0].RCode != want {
				t.Fatalf("%q: %v, %v, want %s", name, replies, err, want)
			}
		}
	}
	work := func(w *node.Workload) {
		resolve(w, dnsmessage.RCodeSuccess, "a.example", "b.example", long)
		for _, to := range []string{"203.0.113.1:80", "10.200.0.1:80", "203.0.113.2:81"} {
			netlab.MustConnect(t, w.Namespace, to)
		}
		resolve(w, dnsmessage.RCodeSuccess, service)
	}
	first, second := n.BootWorkload(t, "veth", "first", nil), n.BootWorkload(t, "tap", "second", nil)
	n.Confine(t, "first", `egress: [{to: [{domain: "*", private: true}, {cidr: 0.0.0.0/0}]}]`)
	n.StartNames(t)
	work(first)
	resolve(first, dnsmessage.RCodeNameError, service+".search.example") // needs no rule
	netlab.MustConnect(t, first.Namespace, "203.0.113.1:80")
	_, err := n.Client(t).DeleteEndpoint(t.Context(), first.Endpoint.Generation) // before mknetd has read the last record
	netlab.Must(t, err)
	netlab.Must(t, first.CNI(t, n, "DEL"))
	for _, f := range n.FlowsOf(t, "first") {
		if f.Peer.String() == "203.0.113.1" && len(f.OtherNames) != 1 {
			t.Errorf("a flow just before DEL has lost a name: %+v", f)
		}
	}
	suggested := netlab.Run(t, n.Daemon, "flows", "first", "--suggest", "--config", n.Config)
	netlab.Contains(t, suggested, `{domain: "a.example"}`, `{domain: "`+long+`", private: true}`, "{cidr: 203.0.113.2/32}")
	n.Confine(t, "second", suggested)
	work(second)
	if again := netlab.Run(t, n.Daemon, "flows", "second", "--suggest", "--config", n.Config); again != suggested {
		t.Errorf("the same work suggests\n%s\nand\n%s", suggested, again)
	}

	shared := n.FlowsOf(t, "second")[3] // after the lookups
	if names := append(shared.OtherNames, shared.Name); !slices.Equal(names, []string{"a.example", "b.example"}) {
		t.Errorf("the shared address has the names %q, want the newest as Name", names)
	}
	resolve(second, dnsmessage.RCodeNameError, "unused.example", "\x1b[2J\n\xff.example")
	netlab.MustNotConnect(t, second.Namespace, "10.200.0.1:81")
	netlab.MustNotConnect(t, second.Namespace, "203.0.113.3:80")
	const escaped = `\027\0912j\010\255.example`
	wantFlows(t, n, "second", map[string]int{
		"allow egress tcp 203.0.113.1:80 " + shared.Name + " endpoint egress[0]": 1,
		"allow egress tcp 10.200.0.1:80 " + long + " endpoint egress[0]":         1,
		"allow egress tcp 203.0.113.2:81 endpoint egress[1]":                     1,
		"allow egress dns A a.example endpoint egress[2]":                        1,
		"allow egress dns A b.example endpoint egress[0]":                        1,
		"allow egress dns A " + long + " endpoint egress[0]":                     1,
		"allow egress dns SRV " + service + " endpoint egress[2]":                1,
		"deny egress dns A unused.example endpoint default":                      1,
		"deny egress dns A " + escaped + " endpoint default":                     1,
		"deny egress tcp 10.200.0.1:81 " + long + " endpoint default":            1,
		"deny egress tcp 203.0.113.3:80 endpoint default":                        1,
	})
	netlab.Contains(t, n.Command("flows", "second"), escaped)
	netlab.Contains(t, n.Command("flows", "second", "--suggest"), suggested, "# left out: deny dns A "+escaped, "# left out: deny tcp 203.0.113.3:80")
	netlab.Contains(t, n.Command("flows", "second", "--suggest", "--with-denied"), "{cidr: 203.0.113.3/32}", `{domain: "unused.example"}`, "{from: 80, to: 81}")
	n.DoctorSilent(t)
}

// The host's source address towards a pod depends on the pod's rules.
func TestSuggestionAdmitsTheHost(t *testing.T) {
	n := node.New(t, node.PodPool)
	policy := `ingress: [{from: [{cidr: 0.0.0.0/0}]}]`
	for _, name := range []string{"first", "second"} {
		w := n.BootWorkload(t, "veth", name, nil)
		n.Confine(t, name, policy)
		netlab.MustConnect(t, nil, netlab.ServeTCP(t, w.Namespace, w.Addr()+":80"))
		netlab.Must(t, w.CNI(t, n, "DEL"))
		n.WaitDeleted(t, w.Endpoint)
		policy = netlab.Run(t, n.Daemon, "flows", name, "--suggest", "--config", n.Config)
	}
}
