package hostnames

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
	"mknet/tests/lab/suite"
)

// proxyDifferences are the intended exceptions from the rule, in the words of docs/reference/lists.md.
// applies is nil if no story has such a case.
var proxyDifferences = []struct {
	text    string
	applies func(visit) bool
	through func(s *story, v visit) bool // what the proxy must give; nil: a refusal
}{
	{
		text:    "an address of the host, its workloads or its metadata service; a link-local one",
		applies: func(v visit) bool { return slices.Contains([]string{"host", "pod", "meta"}, v.label()) },
	},
	{
		text:    "a name without an answer from the host's DNS",
		applies: func(v visit) bool { return v.name == outerName },
		through: func(s *story, v visit) bool { return s.isOpen(visit{name: publicTwin, port: v.port}) },
	},
	{
		text:    "a name with several addresses",
		applies: func(v visit) bool { return v.label() == "mixed" && v.address == "" },
		through: func(s *story, v visit) bool {
			isClosed := func(address string) bool { return !s.isOpen(visit{v.name, address, v.port}) }
			return s.isOpen(v) && !slices.ContainsFunc(s.addressesOf(v.name), isClosed)
		},
	},
	{text: "a name with an `address`, or one in the host's `/etc/hosts`"},
	{text: "a name that shares its address with another entry"},
	{text: "a target that your firewall, your routes or a Kubernetes policy close"},
}

func TestManualHasTheDifferencesAtAProxy(t *testing.T) {
	suite.Quick(t)
	page, err := os.ReadFile("../../../docs/reference/lists.md")
	netlab.Must(t, err)
	_, table, _ := strings.Cut(string(page), "| target | through the proxy |\n|---|---|\n")
	table, _, _ = strings.Cut(table, "\n\n")
	var got, want []string
	for row := range strings.Lines(table) {
		got = append(got, strings.TrimSpace(strings.Split(row, "|")[1]))
	}
	for _, d := range proxyDifferences {
		want = append(want, d.text)
	}
	if !slices.Equal(got, want) {
		t.Errorf("the manual has the differences %q, want %q", got, want)
	}
}

// TestProxyGivesWhatTheDirectWayGives plays generated policies. Through the proxy, a workload must reach exactly what
// it reaches directly, and trace must say so. MKNET_SEED is the first seed, and MKNET_STORIES their number.
func TestProxyGivesWhatTheDirectWayGives(t *testing.T) {
	first, err := strconv.Atoi(cmp.Or(os.Getenv("MKNET_SEED"), "0"))
	netlab.Must(t, err)
	for place, proxy := range map[string]string{"in the network": innerProxy, "on the host": netlab.HostAddr} {
		t.Run(place, func(t *testing.T) {
			c := newCompany(t, proxy)
			c.StartNames(t)
			serveSites(t, nil)
			seed := first
			if proxy == innerProxy {
				c.serveProxy(t, c.Internet)
			} else {
				c.serveProxy(t, nil)
				seed += 1 << 20
			}
			opened := 0
			for i := range suite.Stories(t, 4) {
				c.Run(t, fmt.Sprint("seed ", first+i), func(t *testing.T) {
					s := &story{company: c, proxy: proxy, Rand: rand.New(rand.NewPCG(uint64(seed+i), 0))}
					opened += s.play(t)
				})
			}
			t.Logf("%d visits were open", opened)
			if opened == 0 && !suite.IsLong() {
				t.Error("no story has opened a site")
			}
		})
	}
}

// visit is a client's wish. With an address, it connects there and still names the site.
type visit struct {
	name, address string
	port          int
}

func (v visit) label() string  { return strings.Split(v.name, ".")[0] }
func (v visit) target() string { return netlab.At(cmp.Or(v.address, v.name), v.port) }

// speak reports whether the site answers the visit's first bytes.
func (v visit) speak(conn net.Conn, in *bufio.Reader, path string) bool {
	first := []byte(get(v.name, path))
	if v.port == 443 {
		first = sites.Hello(v.name)
	}
	_, _ = conn.Write(first) // the read fails too
	r, err := http.ReadResponse(in, nil)
	return err == nil && r.StatusCode == http.StatusOK
}

// story is one workload with its policies.
type story struct {
	*company
	*rand.Rand
	proxy    string
	workload *node.Workload
	resolved map[string][]string // the workload's own answers
	direct   sync.Map            // visit to bool
}

func (s *story) pick(words ...string) string { return words[s.IntN(len(words))] }

func (s *story) some(least, most int, word func() string) (all []string) {
	for range least + s.IntN(most-least+1) {
		all = append(all, word())
	}
	return slices.Compact(slices.Sorted(slices.Values(all)))
}

func (s *story) domain() string {
	return s.pick("ok.test", "*.ok.test", "*.ok.test", "*", "*.corp.test", "wiki.corp.test", "alias.ok.test", "bad.test")
}

func (s *story) cidr() string {
	return s.pick("10.0.0.0/8", "0.0.0.0/0", "203.0.113.0/24", "10.200.0.20/32", "198.51.100.0/24", "169.254.0.0/16")
}

func (s *story) entry() string {
	ports := s.pick("", ":80,443", ":*", ":22", ":443/tcp", ":80")
	if s.IntN(3) == 0 {
		return s.cidr() + ports
	}
	return s.domain() + ports + s.pick("", "/private")
}

func (s *story) denial() string {
	return s.pick("bad.test", "*.bad.test", "api.ok.test", "api.ok.test:22",
		"10.200.0.21", "203.0.113.10:443", "10.200.0.16/29")
}

func (s *story) groupRule() string {
	if s.IntN(3) == 0 {
		return fmt.Sprintf(`{to: [{domain: "%s", private: %t}], %s}`, s.domain(), s.IntN(2) == 0,
			s.pick("protocol: tcp", "protocol: tls, ports: [{port: 443}]", "protocol: http, ports: [{port: 80}]"))
	}
	return fmt.Sprintf("{to: [{cidr: %s}], %s}", s.cidr(),
		s.pick("protocol: all", "protocol: tcp", "protocol: tcp, ports: [{port: 443}]"))
}

// acl allows the proxy, which a NetworkACL must.
func (s *story) acl() string {
	rules := []string{"action: allow, cidr: " + s.proxy + "/32, protocol: tcp, ports: [{port: 3128}]"}
	rules = append(rules, s.pick(
		"action: deny, cidr: 10.200.0.20/31", `action: deny, domain: "*.bad.test"`, "action: deny, domain: api.ok.test",
		"action: deny, protocol: tcp, ports: [{port: 22}]", "action: deny, protocol: udp, ports: [{port: 53}]"))
	rules = append(rules, s.pick("action: allow", "action: allow", "action: allow, protocol: tcp",
		`action: allow, domain: "*.ok.test"`))
	for i := range rules {
		rules[i] = fmt.Sprintf("{priority: %d, %s}", i+1, rules[i])
	}
	return node.Document("NetworkACL", "site", "{egress: ["+strings.Join(rules, ", ")+"]}") +
		node.Document("Attachment", "site", "{networkACLRef: {name: site}, pools: [pods, children]}")
}

// confine gives the workload a list, a group or only deny entries, and perhaps a NetworkACL.
func (s *story) confine(t *testing.T) {
	policy := func(args ...string) {
		t.Log("policy", args)
		netlab.Run(t, s.Daemon, slices.Concat([]string{"policy", args[0], "box", "--config", s.Config}, args[1:])...)
	}
	var documents string
	kind := s.pick("list", "list", "list", "group", "group", "denials")
	if kind == "group" {
		rules := s.some(1, 3, s.groupRule)
		if s.IntN(3) > 0 {
			rules = append(rules, "{to: [{cidr: "+netlab.InternetAddr+"/32}], protocol: udp, ports: [{port: 53}]}")
		}
		spec := fmt.Sprintf("{%segress: [%s]}", s.pick("", "egressDefault: reject, "), strings.Join(rules, ", "))
		documents = node.Document("SecurityGroup", "box", spec) +
			node.Document("Attachment", "box", "{securityGroupRefs: [{name: box}], endpoints: [{name: box}]}")
	}
	if s.IntN(3) == 0 {
		documents += s.acl()
	}
	if documents != "" {
		t.Log(documents)
		s.ApplyPolicy(t, documents)
		file := netlab.WriteFile(t, documents)
		t.Cleanup(func() { netlab.Run(t, s.Daemon, "policy", "delete", "-f", file, "--config", s.Config) })
	}
	if kind == "list" {
		list := strings.Join(s.some(1, 4, s.entry), " ")
		t.Log("list", list)
		s.Confine(t, "box", list)
		if mode := s.pick("", "", "", "audit", "learn"); mode != "" {
			policy(mode)
		}
	}
	if kind == "denials" || s.IntN(2) == 0 {
		policy("deny", strings.Join(s.some(1, 2, s.denial), " "))
	}
}

// play returns the number of visits that were open through the proxy.
func (s *story) play(t *testing.T) (opened int) {
	pod := s.BootWorkload(t, "veth", "pod", nil)
	serveSites(t, pod.Namespace)
	podName := fmt.Sprintf("pod.%x.corp.test", s.Uint32()) // the relay may know the last story's address
	s.change(func() { s.zone[podName] = []string{pod.Addr()} })
	kind, access := s.pick("veth", "veth", "tap"), s.pick("allow", "deny")
	t.Log(kind, "with hostAccess", access)
	s.workload = s.BootWorkload(t, kind, "box", node.Keys{"hostAccess": access})
	s.confine(t)

	names := []string{
		"ok.test", "api.ok.test", "bad.test", "alias.ok.test", "mixed.ok.test", publicTwin, outerName, "inside.ok.test",
		"wiki.corp.test", "hr.corp.test", "meta.corp.test", "host.corp.test", "loop.ok.test", podName,
	}
	var byName, byAddress []visit
	for _, name := range names {
		for _, port := range companyPorts {
			byName = append(byName, visit{name: name, port: port})
			for _, address := range s.addressesOf(name) {
				byAddress = append(byAddress, visit{name, address, port})
			}
		}
	}
	s.compare(t, "before a lookup", byAddress)
	s.direct.Clear()
	s.resolve(t, names)
	all := append(byName, byAddress...)
	through := s.compare(t, "after the lookups", all)
	for _, open := range through {
		if open {
			opened++
		}
	}
	s.compareTraces(t, all, through)
	return opened
}

// resolve looks all names up, as the workload. A trace tells whether its policy drops the queries.
func (s *story) resolve(t *testing.T, names []string) {
	s.resolved = map[string][]string{}
	conn := s.workload.Dial(t, "udp", node.DNSServer)
	defer conn.Close()
	way, err := s.Client(t).Trace(t.Context(), api.TraceRequest{From: "box", To: node.DNSServer, Protocol: "udp"})
	netlab.Must(t, err)
	if way.Verdict == api.Dropped {
		return
	}
	netlab.Must(t, conn.SetDeadline(time.Now().Add(node.Patience)))
	for _, name := range names {
		replies, err := netlab.AskDNS(conn, netlab.DNSQuery(name, dns.TypeA))
		netlab.Must(t, err)
		for _, r := range replies[0].Answers {
			if a, is := r.Body.(*dns.AResource); is {
				s.resolved[name] = append(s.resolved[name], netip.AddrFrom4(a.A).String())
			}
		}
	}
}

// isOpen tries the direct way. A drop needs a timeout, so compare tries again with more patience if that matters.
func (s *story) isOpen(v visit) bool {
	if open, known := s.direct.Load(v); known {
		return open.(bool)
	}
	return s.tryDirect(v, 300*time.Millisecond)
}

func (s *story) tryDirect(v visit, limit time.Duration) bool {
	addresses := s.resolved[v.name]
	if v.address != "" {
		addresses = []string{v.address}
	}
	open := slices.ContainsFunc(addresses, func(address string) bool {
		conn, err := dialIn(s.workload.Namespace, "tcp", netlab.At(address, v.port), limit)
		if err != nil {
			return false
		}
		defer conn.Close()
		return v.speak(conn, bufio.NewReader(conn), "/")
	})
	s.direct.Store(v, open)
	return open
}

// tryProxy uses a tunnel, or a URL for half of the names on port 80.
func (s *story) tryProxy(t *testing.T, v visit) bool {
	conn, err := dialIn(s.workload.Namespace, "tcp", netlab.At(s.proxy, proxyPort), node.Patience)
	if err != nil {
		t.Errorf("the proxy is closed: %v", err)
		return false
	}
	defer conn.Close()
	in := bufio.NewReader(conn)
	if v.port == 80 && v.address == "" && len(v.name)%2 == 0 {
		return v.speak(conn, in, "http://"+v.target()+"/")
	}
	_, _ = io.WriteString(conn, connectTo(v.target())) // the read fails too
	r, err := http.ReadResponse(in, nil)
	if err != nil || (r.StatusCode != http.StatusOK && r.StatusCode != http.StatusForbidden) {
		t.Errorf("CONNECT %s: %v, %v", v.target(), r, err)
		return false
	}
	return r.StatusCode == http.StatusOK && v.speak(conn, in, "/")
}

// want returns what the proxy must give.
func (s *story) want(v visit) bool {
	for _, d := range proxyDifferences {
		if d.applies != nil && d.applies(v) {
			return d.through != nil && d.through(s, v)
		}
	}
	return s.isOpen(v)
}

// compare returns the proxy's results.
func (s *story) compare(t *testing.T, when string, visits []visit) []bool {
	through := make([]bool, len(visits))
	each := func(do func(i int, v visit)) {
		var all sync.WaitGroup
		for i, v := range visits {
			all.Go(func() { do(i, v) })
		}
		all.Wait()
	}
	each(func(i int, v visit) {
		through[i] = s.tryProxy(t, v)
		s.isOpen(v)
	})
	differs := func(v visit) bool { return through[slices.Index(visits, v)] != s.want(v) }
	if slices.ContainsFunc(visits, differs) { // a busy machine can miss the short timeout
		each(func(_ int, v visit) { _ = s.isOpen(v) || s.tryDirect(v, 5*time.Second) })
	}
	for i, v := range visits {
		if differs(v) {
			t.Errorf("%s: %s for %s: the proxy gives %t, want %t", when, v.target(), v.name, through[i], s.want(v))
		}
	}
	return through
}

// compareTraces traces some visits while the company refuses the direct way to its sites.
func (s *story) compareTraces(t *testing.T, visits []visit, through []bool) {
	if s.proxy == innerProxy {
		s.Internet.Run(t, "nft", "add table ip company; add chain ip company in { type filter hook input priority 0; };"+
			"add rule ip company in iif != lo tcp dport { 22, 80, 443 } drop")
		defer s.Internet.Run(t, "nft", "delete table ip company")
	}
	client := s.Client(t)
	var all sync.WaitGroup
	defer all.Wait()
	left := map[bool]int{}
	for _, i := range s.Perm(len(visits)) {
		v := visits[i]
		if left[through[i]] == 2 || slices.Contains([]string{"host", "pod", "meta", "loop"}, v.label()) {
			continue
		}
		left[through[i]]++
		all.Go(func() {
			got, err := client.Trace(t.Context(), api.TraceRequest{From: "box", To: v.target()})
			byProxy := err == nil && got.Port == proxyPort
			isDirect := s.proxy != innerProxy && s.isOpen(v)
			if isDirect && (got.Verdict != api.Passes || byProxy) || !isDirect && byProxy != through[i] {
				t.Errorf("%s: the proxy gives %t, but trace says %s: %s, %v", v.target(), through[i], got.Verdict, got.Because, err)
			}
			if byProxy && got.Verdict != api.Passes {
				t.Errorf("%s: trace says %s: %s", v.target(), got.Verdict, got.Because)
			}
		})
	}
}
