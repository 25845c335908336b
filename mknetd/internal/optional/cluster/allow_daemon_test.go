package cluster

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"mknet/mknetd/internal/records"
	"mknet/spec/policy"
	"mknet/tests/lab/kube"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
	"mknet/tests/lab/sites"
	"mknet/tests/lab/suite"
)

const (
	allowKey = "mknet.internal/allow"
	denyKey  = "mknet.internal/deny"
)

// sandboxes is a dual-stack node with a resolver. Its internet serves all names on the ports 80 and 443.
type sandboxes struct {
	*node.Node
	api *server
}

type sandbox struct {
	*node.Workload
	pod *corev1.Pod
}

func startSandboxes(t *testing.T) sandboxes {
	c := prepareSandboxes(t)
	c.start(t)
	return c
}

func prepareSandboxes(t *testing.T) sandboxes {
	s := serve(t)
	s.objects["networkacls"] = map[string]metav1.Object{}
	s.tell("ADDED", "nodes", nodeObject("here", movedTo(here, netlab.HostAddr)))
	n := node.Prepare(t, `kubernetes: {ipv6: true, node: here, kubeconfig: "`+s.kubeconfig(t)+`"}`,
		"names: {servers: ["+netlab.InternetAddr+"]}")
	return sandboxes{n, s}
}

func (c sandboxes) start(t *testing.T) (resolver *process.Process) {
	c.Start(t)
	<-c.api.patches
	c.AddUplink6(t)
	sites.Around(t, c.Node)
	sites.Serve(t, c.Internet, 443, nil)
	sites.Serve(t, c.Internet, 80, nil)
	return c.StartNames(t)
}

func (c sandboxes) add(t *testing.T, namespace, name string, keys node.Keys, annotations ...string) sandbox {
	pod := kube.Annotated(&corev1.Pod{TypeMeta: kube.Kinds["pods"], ObjectMeta: kube.Meta("pod", namespace, name), Spec: corev1.PodSpec{NodeName: "here"}}, annotations...)
	c.api.tell("ADDED", "pods", pod)
	ns, config := netlab.New(t), map[string]any{"mode": "veth"}
	maps.Copy(config, keys)
	args := fmt.Sprintf("IgnoreUnknown=1;K8S_POD_NAMESPACE=%s;K8S_POD_NAME=%s;K8S_POD_UID=%s", namespace, name, pod.UID)
	ep := c.AddCall(t, node.Call{ContainerID: name, Netns: ns.Path(), IfName: "eth0", Config: config, Args: args})
	return sandbox{&node.Workload{Namespace: ns, Endpoint: ep}, pod}
}

func (c sandboxes) annotate(b sandbox, annotations ...string) {
	c.api.tell("MODIFIED", "pods", kube.Annotated(b.pod, annotations...))
}

func (c sandboxes) attachGroup(namespace, spec string) {
	c.api.tell("ADDED", "securitygroups", kube.Document(policy.KindSecurityGroup, namespace, spec))
	c.api.tell("ADDED", "attachments", kube.Document(policy.KindAttachment, namespace, fmt.Sprintf("{securityGroupRefs: [{name: %s}], endpoints: [{namespace: %[1]s}]}", namespace)))
}

func (b sandbox) connects(addr string) bool {
	return netlab.ProbeTCP(b.Namespace, netip.Addr{}, addr) == nil
}

// resolves asks over TCP, because then a dropped query needs no timeout.
func (b sandbox) resolves(t *testing.T, name string) bool {
	if !b.connects(node.DNSServer) {
		return false
	}
	conn := sites.Dial(t, b.Workload, netlab.InternetAddr, 53)
	defer conn.Close()
	replies, err := netlab.AskDNS(conn, netlab.DNSQuery(name, dns.TypeA), netlab.DNSQuery(name, dns.TypeAAAA))
	netlab.Must(t, err)
	return replies[0].RCode == dns.RCodeSuccess
}

// reach returns the probes that arrive, as "NAME" for a query and "NAME:PORT" for each family's handshake.
func (b sandbox) reach(t *testing.T) (open []string) {
	for _, name := range []string{"one.example", "two.example", "far.example"} { // the first two have one address
		if b.resolves(t, name) {
			open = append(open, name)
		}
		for _, f := range []netlab.Family{netlab.IPv4, netlab.IPv6} {
			address := sites.Address(f, name)
			probes := netlab.ProbeAllTCP(b.Namespace, netip.Addr{}, netlab.At(address, 80), netlab.At(address, 443))
			for i, port := range []int{80, 443} {
				if probes[i] != nil {
					continue
				}
				conn := tls.Client(sites.Dial(t, b.Workload, address, port),
					&tls.Config{ServerName: name, InsecureSkipVerify: true})
				if conn.Handshake() == nil {
					open = append(open, netlab.At(name, port)+f.Pick("/4", "/6"))
				}
				conn.Close()
			}
		}
	}
	return open
}

func (b sandbox) reachesOnly(t *testing.T, names ...string) {
	t.Helper()
	var want []string
	for _, name := range names {
		want = append(want, name, name+":443/4", name+":443/6")
	}
	if got := b.reach(t); !slices.Equal(got, want) {
		t.Fatalf("%s reaches %q, want %q", b.pod.Name, got, want)
	}
}

// answered is for the time of a change, when resolves could lose its connection.
func (b sandbox) answered(t *testing.T, name string) bool {
	return b.answeredAt(t, node.DNSServer, name)
}

func (b sandbox) answeredAt(t *testing.T, server, name string) bool {
	conn := b.Dial(t, "udp", server)
	defer conn.Close()
	netlab.Must(t, conn.SetDeadline(time.Now().Add(node.Patience)))
	replies, err := netlab.AskDNS(conn, netlab.DNSQuery(name, dns.TypeA))
	return err == nil && replies[0].RCode == dns.RCodeSuccess
}

func TestAllowListOfAPod(t *testing.T) {
	suite.Slow(t)
	c := startSandboxes(t)
	box, later := c.add(t, "shop", "box", nil, allowKey, "one.example"), c.add(t, "other", "later", nil)
	box.reachesOnly(t, "one.example")
	netlab.MustConnect(t, later.Namespace, netlab.ServeTCP(t, box.Namespace, netlab.At(box.Addr(), 80)))
	blocksOldReleases := func(b sandbox) bool {
		return slices.Contains(c.Endpoint(t, b.Endpoint.Generation).Needs, records.FeatureAllowList)
	}
	if !blocksOldReleases(box) || blocksOldReleases(later) {
		t.Error("exactly the record of the pod with a list must need the feature")
	}
	for _, words := range []string{"EgressDenied", string(box.pod.UID), "one.example:80/tcp", "far.example"} {
		c.api.waitForEvent(t, words)
	}

	t.Log("running pods get names and a first list")
	c.annotate(box, allowKey, "one.example", allowKey+".claim",
		"two.example plain.example:80/tcp "+kube.Entries(200, "n%d.example"))
	c.annotate(later, allowKey, "")
	eventually(t, "both have changed", func() bool { return box.answered(t, "two.example") && blocksOldReleases(later) })
	box.reachesOnly(t, "one.example", "two.example")
	later.reachesOnly(t)
	c.api.waitForEvent(t, "plain.example:80/tcp also opens other sites")
	c.annotate(later)
	eventually(t, "the list is gone", func() bool { return !blocksOldReleases(later) })
	netlab.MustPing(t, later.Namespace, netlab.InternetAddr)

	t.Log("a group for egress closes the pod, and one for ingress does not")
	c.attachGroup("shop", "{egress: [{protocol: tcp}]}")
	c.api.waitForEvent(t, "cannot be combined")
	box.reachesOnly(t)
	c.attachGroup("shop", "{ingress: [{protocol: all}]}")
	eventually(t, "the list is back", func() bool { return box.answered(t, "two.example") })

	c.Kill(t)
	c.api.Close()
	c.Start(t)
	box.reachesOnly(t, "one.example", "two.example")
}

// An older release stores a pod without its list.
func TestLostAllowListAllowsNothing(t *testing.T) {
	suite.Slow(t)
	c := startSandboxes(t)
	box, path := c.add(t, "shop", "box", nil), c.Dir+"/state/kubernetes/"+podsFile
	eventually(t, "the pod is stored", func() bool { _, err := netlab.Try("cp", "-p", path, c.Dir); return err == nil })
	c.annotate(box, allowKey, "one.example")
	eventually(t, "the record has the list", func() bool {
		return slices.Contains(c.Endpoint(t, box.Endpoint.Generation).Needs, records.FeatureAllowList)
	})
	c.Kill(t)
	c.api.Close()
	netlab.Run(t, "mv", c.Dir+"/"+podsFile, path)
	c.Start(t)
	box.reachesOnly(t)
}

func TestEventOfDenialsIsKeptUpToDate(t *testing.T) {
	suite.Slow(t)
	c := startSandboxes(t)
	box := c.add(t, "shop", "box", nil, allowKey, "")
	box.answered(t, "a, b\n\x1b[2j.example")
	c.api.waitForEvent(t, `denied: a\044\032b\010\027\0912j.example`)
	box.answered(t, "next.example") // the model refuses the patch, as if the Event had expired
	netlab.Must(t, c.Del(t, box.Endpoint))
	c.api.tell("DELETED", "pods", box.pod)
	c.api.waitForEvent(t, "j.example, next.example")
}

func TestEventNamesHostAliases(t *testing.T) {
	suite.Slow(t)
	c := startSandboxes(t)
	box := c.add(t, "shop", "box", nil, allowKey, "")
	address := sites.Address(netlab.IPv4, "one.example")
	box.pod.Spec.HostAliases = []corev1.HostAlias{{IP: address, Hostnames: []string{"one.example"}}}
	c.annotate(box, allowKey, "one.example far.example")
	eventually(t, "the list is in force", func() bool { return box.answered(t, "far.example") })
	netlab.MustNotConnect(t, box.Namespace, netlab.At(address, 443))
	c.api.waitForEvent(t, "one.example:443/tcp (hostAliases bypass DNS")
}

// Kubernetes lets every pod reach itself. That must not lead to the resolver.
func TestAllowListGivesAnIsolatedPodNoDNS(t *testing.T) {
	suite.Slow(t)
	c := startSandboxes(t)
	c.api.tell("ADDED", "networkpolicies", kube.NetworkPolicy("shop", "closed", "{policyTypes: [Egress]}"))
	box := c.add(t, "shop", "box", nil, allowKey, "*")
	eventually(t, "the pod is isolated", func() bool { return !box.connects(node.DNSServer) })
	box.Run(t, "sh", "-ec", "ip route del table local local $0; sysctl -w net.ipv4.ip_nonlocal_bind=1", box.Addr())
	var conn net.Conn
	var err error
	box.Do(t, func() {
		transparent := func(_, _ string, raw syscall.RawConn) error {
			return raw.Control(func(fd uintptr) { _ = syscall.SetsockoptInt(int(fd), syscall.SOL_IP, syscall.IP_TRANSPARENT, 1) })
		}
		conn, err = (&net.Dialer{Control: transparent}).Dial("udp", netlab.At(box.Addr(), 53))
	})
	netlab.Must(t, err)
	defer conn.Close()
	query, err := netlab.DNSQuery("secret.example", dns.TypeA).Pack()
	netlab.Must(t, err)
	netlab.Must(t, netlab.WriteDNS(conn, query))
	c.add(t, "other", "marker", nil, allowKey, "*").answered(t, "marker.example")
	if flows, _ := json.Marshal(c.FlowsOf(t, "box")); strings.Contains(string(flows), "secret.example") {
		t.Errorf("the resolver has taken the query: %s", flows)
	}
}

// The resolver answers for any address, and asks the cluster's DNS. A list must gain nothing by that.
func TestAllowListGivesNoMoreDNS(t *testing.T) {
	suite.Slow(t)
	c := startSandboxes(t)
	server := &corev1.Pod{TypeMeta: kube.Kinds["pods"], ObjectMeta: kube.Meta("pod", "kube-system", "dns"), Spec: corev1.PodSpec{NodeName: "there"}}
	server.Labels, server.Status.PodIPs = map[string]string{"k8s-app": "kube-dns"}, []corev1.PodIP{{IP: "10.244.9.2"}}
	c.api.tell("ADDED", "pods", server)
	names := []string{"one.example", "db.shop.svc.Cluster.Local", "1.0.96.10.in-addr.arpa"}
	cases := []struct {
		name, peers string
		want        []string
	}{
		{"partner", "{ipBlock: {cidr: 203.0.113.0/24}}, {ipBlock: {cidr: '2001:db8:77::/64'}}", nil},
		{"internet", "{ipBlock: {cidr: 0.0.0.0/0, except: [10.0.0.0/8]}}, {ipBlock: {cidr: '2000::/3'}}", names[:1]},
		{"cluster", "{namespaceSelector: {}}", names},
	}
	c.Stop(t) // after a start, an ADD waits for all objects
	for _, k := range cases {
		c.api.tell("ADDED", "networkpolicies", kube.NetworkPolicy(k.name, k.name, "{policyTypes: [Egress], egress: [{to: ["+k.peers+"]}]}"))
	}
	c.Start(t)
	for _, k := range cases {
		box := c.add(t, k.name, k.name, nil, allowKey, "*")
		for _, f := range []netlab.Family{netlab.IPv4, netlab.IPv6} {
			noServer := netlab.At(sites.Address(f, "one.example"), 53)
			if got := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !box.answeredAt(t, noServer, name) }); !slices.Equal(got, k.want) {
				t.Errorf("%s, %s: the pod resolves %q, want %q", k.name, f, got, k.want)
			}
		}
	}
}

func TestNarrowedAllowListEndsOnlyEgress(t *testing.T) {
	suite.Slow(t)
	c := startSandboxes(t)
	box, peer := c.add(t, "shop", "box", nil, allowKey, netlab.InternetAddr+":80,81"), c.add(t, "shop", "peer", nil)
	caller, called := sites.Connect(t, peer.Workload, box.Addr(), sites.Listen(t, box.Namespace, 81))
	out, far := sites.Connect(t, box.Workload, netlab.InternetAddr, sites.Listen(t, c.Internet, 81))
	sites.Carry(t, called, caller, []byte("before"))
	sites.Carry(t, out, far, []byte("before"))
	c.annotate(box, allowKey, "")
	eventually(t, "the list is in force", func() bool { return !box.connects(netlab.At(netlab.InternetAddr, 80)) })
	sites.Carry(t, called, caller, []byte("after"))
	_, _ = out.Write([]byte("after")) // the read below has the error
	if _, err := out.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the pod's own connection: %v, want a reset", err)
	}
}

func TestDenyAnnotationClosesAliases(t *testing.T) {
	suite.Slow(t)
	const alias, list = "alias-of.far.example", "*.example:81"
	c := startSandboxes(t)
	box := c.add(t, "shop", "box", nil, allowKey, list)
	sites.Resolve(t, box.Workload, alias)
	address := sites.Address(netlab.IPv4, "far.example")
	out, far := sites.Connect(t, box.Workload, address, sites.Listen(t, c.Internet, 81))
	sites.Carry(t, out, far, []byte("before"))
	c.annotate(box, allowKey, list, denyKey, "far.example")
	eventually(t, "the alias's address is closed", func() bool { return !box.connects(netlab.At(address, 81)) })
	eventually(t, "its connection is reset", func() bool {
		_, err := out.Write([]byte("after"))
		return errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
	})
}

// Each seed gives a namespace some policies. Its pod with a list must reach no more than its pod
// without one, and no more than a pod that has only the list.
func TestAllowListOnlyNarrows(t *testing.T) {
	suite.Slow(t)
	listsOnlyNarrow(t, seedsAtOnce, 40)
}

func TestAllowListNarrows(t *testing.T) {
	suite.Slow(t)
	listsOnlyNarrow(t, 0, seedsAtOnce)
}

func listsOnlyNarrow(t *testing.T, firstSeed, endSeed uint64) {
	c := startSandboxes(t)
	lists := []string{
		"", "*", "*:*/private 0.0.0.0/0:* [::/0]:*", "one.example far.example:80/tcp", "two.example 203.0.113.2:80",
	}
	alone := map[string][]string{}
	for i, list := range lists {
		c.Run(t, "alone", func(t *testing.T) {
			alone[list] = c.add(t, "alone", fmt.Sprint("alone", i), nil, allowKey, list).reach(t)
		})
	}
	for first := firstSeed; first < endSeed; first += seedsAtOnce {
		c.Run(t, fmt.Sprint("from seed ", first), func(t *testing.T) { c.onlyNarrows(t, first, lists, alone) })
	}
}

// seedsAtOnce is low, because each probe sends markers through all pods.
const seedsAtOnce = 8

func (c sandboxes) onlyNarrows(t *testing.T, first uint64, lists []string, alone map[string][]string) {
	var pairs [][2]sandbox
	for seed := first; seed < first+seedsAtOnce; seed++ {
		r := rand.New(rand.NewPCG(seed, 0))
		pairs = append(pairs, c.generate(t, r, fmt.Sprint("seed", seed), lists[r.IntN(len(lists))]))
	}
	// After a start, known pods change in one step, when all policies are read. An ADD waits for its end.
	marker := c.add(t, "alone", fmt.Sprint("marker", first), nil, allowKey, "")
	c.Stop(t)
	c.annotate(marker, allowKey, "*")
	c.Start(t)
	eventually(t, "all policies are read", func() bool { return marker.answered(t, "one.example") })
	c.add(t, "alone", fmt.Sprint("last", first), nil)
	opened, held := 0, 0
	for _, pair := range pairs {
		list := pair[1].pod.Annotations[allowKey]
		without, with := pair[0].reach(t), pair[1].reach(t)
		for _, probe := range with {
			if !slices.Contains(without, probe) || !slices.Contains(alone[list], probe) {
				t.Errorf("%s: the list %q opens %s", pair[1].pod.Namespace, list, probe)
			}
		}
		opened, held = opened+len(with), held+len(alone[list])-len(with)
	}
	if t.Logf("of the listed probes, %d arrive and %d do not", opened, held); min(opened, held) == 0 {
		t.Error("the policies are too much alike")
	}
}

// generate returns a pod without and one with the list, under the same random policies.
func (c sandboxes) generate(t *testing.T, r *rand.Rand, name, list string) (pair [2]sandbox) {
	sometimes := func(oneIn int, use func(string), texts ...string) {
		if r.IntN(oneIn) == 0 {
			use(texts[r.IntN(len(texts))])
		}
	}
	groups := []string{`{"ingress": [{"protocol": "all"}]}`, `{"egressDefault": "allow"}`, `{"egressDefault": "audit"}`, `{"egress": [{"to": [{"domain": "two.example"}]}]}`}
	var base node.Keys
	sometimes(5, func(spec string) { base = node.Keys{"policy": json.RawMessage(spec)} }, groups...)
	pair = [2]sandbox{c.add(t, name, name+"-plain", base), c.add(t, name, name+"-listed", base, allowKey, list)}
	own := append([]string{`{"ingress": [{"protocol": "all"}], "egressDefault": "allow"}`}, groups[1:]...)
	sometimes(5, func(spec string) { c.Confine(t, name+"-plain", spec); c.Confine(t, name+"-listed", spec) }, own...)
	sometimes(3, func(spec string) { c.attachGroup(name, spec) }, groups...)
	sometimes(2, func(rule string) {
		c.api.tell("ADDED", "networkacls", kube.Document(policy.KindNetworkACL, name, "{egress: [{priority: 1, "+rule+"}]}"))
		c.api.tell("ADDED", "attachments", kube.Document(policy.KindAttachment, name+"-acl", fmt.Sprintf("{networkACLRef: {name: %s}, subnets: [%s/32, %s/32]}", name, pair[0].Addr(), pair[1].Addr())))
	}, "action: allow, domain: one.example", "action: allow, cidr: 0.0.0.0/0", "action: deny, domain: far.example}, {priority: 2, action: allow", "action: allow, cidr: 203.0.113.0/24")
	sometimes(3, func(rule string) {
		c.api.tell("ADDED", "networkpolicies", kube.NetworkPolicy(name, name, "{policyTypes: [Egress], egress: ["+rule+"]}"))
	}, "", "{ports: [{port: 53}, {port: 443}]}", "{to: [{ipBlock: {cidr: 0.0.0.0/0, except: [203.0.113.2/32]}}]}")
	sometimes(2, func(rules string) {
		c.api.tell("ADDED", "clusternetworkpolicies", kube.AdminPolicy(name, "subject: {namespaces: {matchLabels: {kubernetes.io/metadata.name: "+name+"}}}, egress: ["+rules+"]"))
	}, "{action: Accept, to: [{networks: [0.0.0.0/0, '::/0']}]}", "{action: Deny, to: [{networks: ['::/0']}]}",
		"{action: Accept, to: [{domainNames: [far.example]}]}, {action: Deny, to: [{networks: [203.0.113.0/24]}]}")
	return pair
}

// The time is only logged, because test machines are busy.
func TestAllowListChangesSoon(t *testing.T) {
	suite.Slow(t)
	c := startSandboxes(t)
	var box sandbox
	for i := range 100 {
		box = c.add(t, "shop", fmt.Sprint("box", i), nil, allowKey, fmt.Sprintf("n%d.example", i))
	}
	var times []time.Duration
	for i := range 100 {
		name, begin := fmt.Sprintf("claim%d.example", i), time.Now()
		for c.annotate(box, allowKey, name); !box.answered(t, name); time.Sleep(time.Millisecond) {
			if time.Since(begin) > time.Minute {
				t.Fatalf("%s does not resolve", name)
			}
		}
		if times = append(times, time.Since(begin)); box.answered(t, fmt.Sprintf("claim%d.example", i-1)) {
			t.Fatal("the earlier name still resolves")
		}
	}
	slices.Sort(times)
	t.Logf("from the event to the name's answer, beside 100 lists: median %s, 95%% %s, longest %s", times[50], times[95], times[99])
}

// The disk has refused a change, and the API server is down at the next start.
func TestRestartAfterABadDiskOpensNoPod(t *testing.T) {
	annotate := func(c sandboxes, b sandbox) { c.annotate(b, allowKey, "") }
	attach := func(c sandboxes, _ sandbox) { c.attachGroup("jobs", "{egressDefault: reject}") }
	for name, change := range map[string]struct {
		closePod   func(sandboxes, sandbox)
		storedLate string // a file that the test waits for, when the disk is back
	}{
		"annotation":              {annotate, ""},
		"group":                   {attach, ""},
		"annotation, stored late": {annotate, "kubernetes/" + podsFile},
	} {
		t.Run(name, func(t *testing.T) {
			c := startSandboxes(t)
			limitFiles := func(size string) {
				netlab.Run(t, "prlimit", "--pid", fmt.Sprint(c.DaemonPID()), "--fsize="+size+":unlimited")
			}
			site := netlab.ServeTCP(t, c.Internet, netlab.At(netlab.InternetAddr, 81))
			b := c.add(t, "jobs", "pod", nil)
			netlab.MustConnect(t, b.Namespace, site)
			limitFiles("0")
			change.closePod(c, b)
			eventually(t, "the pod is closed", func() bool { return !b.connects(site) })
			hasSize := func(test string) bool {
				_, err := netlab.Try("sh", "-c", "test "+test+" "+c.Dir+"/state/"+change.storedLate)
				return err == nil
			}
			if change.storedLate != "" {
				eventually(t, "the outdated file is empty", func() bool { return hasSize("! -s") })
				limitFiles("unlimited")
				eventually(t, "the change is stored", func() bool { return hasSize("-s") })
			}
			c.Stop(t)
			c.api.Close()
			c.Start(t)
			waits := strings.Contains(netlab.Run(t, "cat", c.Dir+"/mknetd.log"), "starts until the API server")
			if waits != (change.storedLate == "") {
				t.Errorf("mknetd waits for the API server: %t", waits)
			}
			netlab.MustNotConnect(t, b.Namespace, site)
		})
	}
}
