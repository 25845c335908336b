package compiler

import (
	"fmt"
	"log/slog"
	"net/netip"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/network-policy-api/apis/v1beta1"

	"mknet/spec/policy"
	"mknet/tests/lab/kube"
	"mknet/tests/lab/netlab"
)

// kernel is an Enforcer in memory. It judges packets like the data path.
type kernel struct{ *kube.Enforcer }

func newKernel() *kernel { return &kernel{kube.NewEnforcer()} }

// settled takes all kinds of objects, and returns when no namespace waits for a turn.
type settled struct {
	*Compiler
	turns int
}

func logger(t *testing.T) *slog.Logger { return slog.New(slog.NewTextHandler(t.Output(), nil)) }

func newSettled(node string, to Enforcer, log *slog.Logger) *settled {
	return &settled{Compiler: New(node, "", NewIntake(), to, log)}
}

func (p *settled) Set(o metav1.Object) {
	if np, is := o.(*networkingv1.NetworkPolicy); is {
		p.intake.Set(np)
	} else {
		p.Compiler.Set(o)
	}
	p.finish()
}

func (p *settled) Remove(uid types.UID) {
	for namespace := range p.intake.ledgers {
		p.intake.Remove(namespace, uid)
	}
	p.Compiler.Remove(uid)
	p.finish()
}

func (p *settled) finish() {
	for ; ; p.turns++ {
		waiting := p.Waiting()
		if len(waiting) == 0 {
			return
		}
		p.Turn(waiting[0])
	}
}

// packet is the first packet of a flow. A side without a pod is outside the cluster.
type packet struct {
	from, to *corev1.Pod
	outside  netip.Addr
	protocol policy.Protocol
	port     uint16
	ipv6     bool
}

// addressOf returns the address that a side has in the packet.
func addressOf(pod *corev1.Pod, p packet) netip.Addr {
	if pod == nil {
		return p.in(p.outside)
	}
	return p.in(netip.MustParseAddr(pod.Status.PodIP))
}

func (p packet) in(a netip.Addr) netip.Addr {
	if p.ipv6 {
		return netip.MustParseAddr(inIPv6(a.String()))
	}
	return a
}

var ipv4Text = regexp.MustCompile(`(\d+\.\d+\.\d+\.\d+)(/\d+)?`)

// inIPv6 replaces each IPv4 address and prefix of a text with a twin in IPv6.
func inIPv6(text string) string {
	return ipv4Text.ReplaceAllStringFunc(text, func(old string) string {
		if old == "0.0.0.0/0" {
			return "0::/0"
		}
		if p, err := netip.ParsePrefix(old); err == nil {
			return fmt.Sprintf("fd00::%s/%d", p.Addr(), p.Bits()+96)
		}
		return "fd00::" + old
	})
}

func (k *kernel) passes(p packet) bool {
	return k.judge(policy.Egress, p.from, p.to, p) && k.judge(policy.Ingress, p.to, p.from, p)
}

func (k *kernel) judge(d policy.Direction, pod, peer *corev1.Pod, p packet) bool {
	if pod == nil {
		return true
	}
	at := addressOf(peer, p)
	groups := k.Groups[at]
	if peer != nil && peer.Spec.NodeName == "here" {
		groups = k.Pods[string(peer.UID)].Groups
	}
	for _, rules := range k.Pods[string(pod.UID)].Rules {
		if rules.Direction != d {
			continue
		}
		if rules.Over() != nil {
			return false
		}
		action := rules.Default
		for _, r := range rules.List {
			if (r.Protocol == policy.AnyProtocol || r.Protocol == p.protocol) &&
				(len(r.Ports) == 0 || slices.ContainsFunc(r.Ports, func(o policy.PortRange) bool { return o.From <= p.port && p.port <= o.To })) &&
				(r.HasAddress(at) || slices.ContainsFunc(r.Groups, func(g string) bool { return slices.Contains(groups, g) })) {
				action = r.Action
				break
			}
		}
		if action != policy.Pass {
			return action == policy.Allow
		}
	}
	return true
}

// tablePods are the pods in the test tables, by name: namespace, labels, ports.
var tablePods = map[string]*corev1.Pod{}

func init() {
	for i, text := range []string{
		"{name: web, namespace: shop, labels: {app: web}}",
		"{name: db, namespace: shop, labels: {app: db}}",
		"{name: lab, namespace: lab, labels: {app: web}}",
		"{name: old, namespace: lab, labels: {app: old}}",
	} {
		pod := &corev1.Pod{}
		kube.Read(text, &pod.ObjectMeta)
		pod.UID, pod.Spec.NodeName = types.UID(pod.Name), "here"
		pod.Status.PodIP = fmt.Sprintf("10.0.0.%d", i+1)
		pod.Status.PodIPs = []corev1.PodIP{{IP: inIPv6(pod.Status.PodIP)}, {IP: pod.Status.PodIP}}
		pod.Spec.Containers = []corev1.Container{{Ports: []corev1.ContainerPort{{Name: "http", ContainerPort: 8080 + int32(i)}}}}
		always := corev1.ContainerRestartPolicyAlways
		pod.Spec.InitContainers = []corev1.Container{
			{Ports: []corev1.ContainerPort{{Name: "ended", ContainerPort: 1}}},
			{RestartPolicy: &always, Ports: []corev1.ContainerPort{{Name: "proxy", ContainerPort: 9090, Protocol: corev1.ProtocolUDP}}},
		}
		tablePods[pod.Name] = pod
	}
}

// parse reads "web>db:tcp/80". Unknown names are addresses.
func parse(text string) (p packet) {
	text = strings.NewReplacer(">", " ", ":", " ", "/", " ").Replace(text)
	var from, to, protocol string
	if _, err := fmt.Sscan(text, &from, &to, &protocol, &p.port); err != nil {
		panic(err)
	}
	p.from, p.to = tablePods[from], tablePods[to]
	p.protocol, _ = policy.ParseProtocol(protocol)
	if p.from == nil {
		p.outside = netip.MustParseAddr(from)
	} else if p.to == nil {
		p.outside = netip.MustParseAddr(to)
	}
	return p
}

func TestPolicies(t *testing.T) { netlab.EachFamily(t, testPolicies) }

func testPolicies(t *testing.T, f netlab.Family) {
	in := func(text string) string {
		return strings.ReplaceAll(f.Pick(text, inIPv6(text)), "OTHER", f.Pick("0::/0", "0.0.0.0/0"))
	}
	const ingress, egress = "spec: {podSelector: {matchLabels: {app: db}}, ingress: ", "spec: {podSelector: {}, policyTypes: [Egress], egress: "
	for _, test := range []struct {
		name, network string // NetworkPolicies of namespace shop
		cluster       string // ClusterNetworkPolicies, by priority
		pass, drop    string
	}{
		{name: "no policy", pass: "lab>web:tcp/80 web>9.9.9.9:udp/53 9.9.9.9>web:icmp/0"},
		{name: "an empty policy isolates all pods of its namespace", network: "spec: {podSelector: {}}", pass: "web>lab:tcp/80", drop: "lab>web:tcp/80 web>db:tcp/80 9.9.9.9>web:icmp/0"},
		{name: "an empty rule allows all", network: ingress + "[{}]}", pass: "lab>db:tcp/80 9.9.9.9>db:icmp/0"},
		{name: "without policyTypes egress counts if it has rules", network: "spec: {podSelector: {}, egress: [{ports: [{port: 53, protocol: UDP}]}]}", pass: "web>lab:udp/53", drop: "web>lab:tcp/53 web>lab:udp/54 lab>web:udp/53"},
		{name: "policyTypes without rules", network: "spec: {podSelector: {}, policyTypes: [Egress]}", pass: "lab>web:tcp/80", drop: "web>lab:tcp/80"},
		{name: "pods of the own namespace", network: ingress + "[{from: [{podSelector: {matchLabels: {app: web}}}]}]}", pass: "web>db:tcp/80 lab>web:tcp/80", drop: "lab>db:tcp/80"},
		{name: "pods of other namespaces", network: ingress + "[{from: [{namespaceSelector: {matchLabels: {team: b}}, podSelector: {matchExpressions: [{key: app, operator: NotIn, values: [old]}]}}]}]}", pass: "lab>db:tcp/80", drop: "web>db:tcp/80 old>db:tcp/80"},
		{name: "all pods of a namespace", network: ingress + "[{from: [{namespaceSelector: {matchLabels: {team: b}}}]}]}", pass: "lab>db:tcp/80 old>db:tcp/80", drop: "web>db:tcp/80 9.9.9.9>db:tcp/80"},
		{name: "an ipBlock with holes", network: ingress + "[{from: [{ipBlock: {cidr: 9.0.0.0/8, except: [9.9.0.0/16, 9.1.2.3/32]}}]}]}", pass: "9.8.9.9>db:tcp/80 9.1.2.2>db:tcp/80", drop: "9.9.9.9>db:tcp/80 9.1.2.3>db:tcp/80 web>db:tcp/80"},
		{name: "a block of the other family opens nothing", network: ingress + "[{from: [{ipBlock: {cidr: OTHER}}]}]}", drop: "9.9.9.9>db:tcp/80 web>db:tcp/80"},
		{name: "nor does it with a named port", network: egress + "[{to: [{ipBlock: {cidr: OTHER}}], ports: [{port: http}]}]}", drop: "web>db:tcp/8081"},
		{name: "ports", network: ingress + "[{ports: [{port: 80}, {port: 90, endPort: 95}, {protocol: SCTP}]}]}", pass: "web>db:tcp/80 web>db:tcp/90 web>db:tcp/95 web>db:sctp/7", drop: "web>db:tcp/81 web>db:tcp/96 web>db:udp/80 web>db:icmp/0"},
		{name: "a named port is that of the pod itself", network: ingress + "[{ports: [{port: http}, {port: proxy, protocol: UDP}, {port: ended}]}]}", pass: "web>db:tcp/8081 web>db:udp/9090", drop: "web>db:tcp/8080 web>db:tcp/9090 web>db:tcp/1"},
		{name: "a named port is that of each peer", network: egress + "[{to: [{podSelector: {}}, {ipBlock: {cidr: 10.0.0.4/32}}], ports: [{port: http}]}]}", pass: "web>db:tcp/8081 db>web:tcp/8080 web>old:tcp/8083", drop: "web>db:tcp/8080 web>lab:tcp/8082 web>old:tcp/8082"},
		{name: "a named port of all peers beside a number", network: egress + "[{ports: [{port: http}, {port: 443}]}]}", pass: "web>lab:tcp/8082 web>lab:tcp/443 web>9.9.9.9:tcp/443", drop: "web>lab:tcp/8081 web>9.9.9.9:tcp/8082"},
		{name: "policies add up", network: ingress + "[{from: [{podSelector: {}}]}]}\n---\n" + ingress + "[{ports: [{port: 80}]}]}", pass: "web>db:tcp/81 lab>db:tcp/80", drop: "lab>db:tcp/81"},
		{
			name: "Admin goes before NetworkPolicy, Baseline comes after", network: "spec: {podSelector: {matchLabels: {app: db}}}",
			cluster: `spec: {tier: Admin, priority: 0, subject: {namespaces: {}}, ingress: [{action: Accept, from: [{namespaces: {matchLabels: {team: b}}}], protocols: [{tcp: {destinationPort: {number: 80}}}]}, {action: Pass, from: [{namespaces: {}}]}, {action: Deny, from: [{namespaces: {}}]}]}
---
spec: {tier: Baseline, priority: 0, subject: {pods: {podSelector: {matchLabels: {app: web}}}}, ingress: [{action: Deny, from: [{namespaces: {}}], protocols: [{tcp: {destinationPort: {range: {start: 1, end: 100}}}}]}]}`,
			pass: "lab>db:tcp/80 lab>web:tcp/80 web>old:tcp/80 old>web:tcp/101 9.9.9.9>web:tcp/1", drop: "lab>db:tcp/81 old>web:tcp/81 web>db:tcp/80",
		},
		{
			name:    "the first of two priorities decides",
			cluster: "spec: {tier: Admin, priority: 2, subject: {namespaces: {}}, egress: [{action: Deny, to: [{networks: [0.0.0.0/0]}]}]}\n---\nspec: {tier: Admin, priority: 1, subject: {namespaces: {}}, egress: [{action: Accept, to: [{networks: [9.9.0.0/16, OTHER]}, {nodes: {matchLabels: {disk: fast}}}]}]}",
			pass:    "web>9.9.9.9:tcp/1 web>192.168.0.1:tcp/1", drop: "web>9.8.9.9:tcp/1 web>192.168.0.2:tcp/1",
		},
		{
			name:    "a named port has the protocol of its container",
			cluster: "spec: {tier: Admin, priority: 0, subject: {namespaces: {}}, egress: [{action: Deny, to: [{namespaces: {}}], protocols: [{destinationNamedPort: proxy}]}]}",
			pass:    "web>db:tcp/9090", drop: "web>db:udp/9090",
		},
		{
			name:    "an unknown peer never lets pass",
			cluster: "spec: {tier: Admin, priority: 0, subject: {namespaces: {}}, egress: [{action: Accept, to: [{}]}, {action: Pass, to: [{}], protocols: [{tcp: {}}]}, {action: Accept, to: [{namespaces: {}}]}]}",
			drop:    "web>db:tcp/80 web>9.9.9.9:udp/1",
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			k := newKernel()
			p := newSettled("here", k, logger(t))
			for i, text := range strings.Split(in(test.network), "\n---\n") {
				if np := (&networkingv1.NetworkPolicy{}); text != "" {
					kube.Read(text, np)
					np.Namespace, np.Name, np.UID = "shop", fmt.Sprint(i), types.UID(fmt.Sprint("network", i))
					p.Set(np)
				}
			}
			for i, text := range strings.Split(in(test.cluster), "\n---\n") {
				if cnp := (&v1beta1.ClusterNetworkPolicy{}); text != "" {
					kube.Read(text, cnp)
					cnp.Name, cnp.UID = fmt.Sprint(i), types.UID(fmt.Sprint("cluster", i))
					p.Set(cnp)
				}
			}
			for i, disk := range []string{"fast", "slow"} {
				p.Set(&corev1.Node{
					ObjectMeta: metav1.ObjectMeta{Name: disk, UID: types.UID(disk), Labels: map[string]string{"disk": disk}},
					Status:     corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Address: disk}, {Address: in(fmt.Sprintf("192.168.0.%d", i+1))}}},
				})
			}
			for _, pod := range tablePods {
				p.Set(pod)
			}
			p.Set(kube.Namespace("shop", "a"))
			p.Set(kube.Namespace("lab", "b"))
			for want, list := range map[bool]string{true: test.pass, false: test.drop} {
				for _, text := range strings.Fields(list) {
					first := parse(text)
					if first.ipv6 = f == netlab.IPv6; k.passes(first) != want {
						t.Errorf("%s: passes %v, want %v\n%+v", text, !want, want, k.Pods)
					}
				}
			}
		})
	}
}

// Pods of other nodes are in the groups of Attachments. The engine does the rest.
func TestDocuments(t *testing.T) {
	k := newKernel()
	p := newSettled("here", k, logger(t))
	pod := tablePods["web"].DeepCopy()
	pod.Spec.NodeName = "there"
	p.Set(pod)
	const attached = "{securityGroupRefs: [{name: web}], endpoints: [{network: mknet, namespace: shop, name: 'w*'}]}"
	for _, c := range []struct {
		name   string
		now    *unstructured.Unstructured
		want   string // documents and faults
		groups []string
	}{
		{"a group", kube.Document(policy.KindSecurityGroup, "web", "{ingress: [{protocol: tcp, ports: [{port: 80}]}]}"), "SecurityGroup/web", nil},
		{"its pods", kube.Document(policy.KindAttachment, "web", attached), "Attachment/web SecurityGroup/web", []string{"web"}},
		{"a fault", kube.Document(policy.KindSecurityGroup, "web", "{ingress: {}}"), "Attachment/web SecurityGroup/web: spec.ingress: is an object, want a list (the document is left out)", []string{"web"}},
		{"other pods", kube.Document(policy.KindAttachment, "web", strings.Replace(attached, "shop", "lab", 1)), "Attachment/web SecurityGroup/web: spec.ingress: is an object, want a list (the document is left out)", nil},
	} {
		p.Set(c.now)
		var got []string
		p.SetDocuments(func(documents []policy.Object, faults []string) {
			for _, d := range documents {
				got = append(got, d.Key().String())
			}
			slices.Sort(got)
			got = append(got, faults...)
		})
		if text := strings.Join(got, " "); text != c.want {
			t.Errorf("%s: got %q, want %q", c.name, text, c.want)
		}
		if groups := k.Groups[addressOf(pod, packet{ipv6: true})]; !slices.Equal(groups, c.groups) {
			t.Errorf("%s: the pod is in %q, want %q", c.name, groups, c.groups)
		}
	}
	p.Remove("Attachment-web")
	p.Remove("SecurityGroup-web")
	p.SetDocuments(func(documents []policy.Object, faults []string) {
		if len(documents)+len(faults) > 0 {
			t.Errorf("left are %v %q", documents, faults)
		}
	})
}

// The API server may show several pods with one address. Only the current owner's
// groups count.
func TestAddressOfSeveralPods(t *testing.T) {
	k := newKernel()
	p := newSettled("here", k, logger(t))
	np := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Name: "a", Namespace: "a", UID: "a"}}
	kube.Read("{ingress: [{from: [{podSelector: {matchLabels: {app: '1'}}}, {podSelector: {matchLabels: {app: '2'}}}]}]}", &np.Spec)
	p.Set(np)
	pod := func(number string, age time.Duration, phase corev1.PodPhase) *corev1.Pod {
		o := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: number, Namespace: "a", UID: types.UID(number), Labels: map[string]string{"app": number}}}
		o.CreationTimestamp = metav1.NewTime(time.Unix(1e9, 0).Add(-age))
		o.Status = corev1.PodStatus{Phase: phase, PodIPs: []corev1.PodIP{{IP: "10.0.0.1"}}}
		return o
	}
	want := func(number string) {
		t.Helper()
		groups := []string(nil)
		if number != "" {
			groups = []string{"{kubernetes.io/metadata.name=a}{app=" + number + "}"}
		}
		if got := k.Groups[netip.MustParseAddr("10.0.0.1")]; !slices.Equal(got, groups) {
			t.Errorf("groups %q, want %q", got, groups)
		}
	}
	p.Set(pod("1", time.Hour, corev1.PodRunning))
	want("1")
	p.Set(pod("2", time.Minute, corev1.PodRunning))
	want("2")
	p.Set(pod("1", time.Hour, corev1.PodRunning))
	want("2")
	ending := pod("2", time.Minute, corev1.PodRunning)
	ending.DeletionTimestamp = &metav1.Time{Time: time.Unix(1e9, 0)}
	p.Set(ending)
	want("1")
	p.Set(pod("1", time.Hour, corev1.PodSucceeded))
	want("2") // a pod that is ending is still a peer
	p.Remove("2")
	want("")
	host := pod("1", 0, corev1.PodRunning)
	host.Spec.HostNetwork = true
	p.Set(host)
	want("")
}

// BenchmarkPod measures one pod event in a cluster of 30,000 pods and 1,000 policies.
func BenchmarkPod(b *testing.B) {
	memory := func() uint64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	before := memory()
	k := &discard{}
	p := newSettled("node-0", k, slog.New(slog.DiscardHandler))
	const namespaces, policies, pods = 300, 1000, 30000
	meta := func(kind string, i int, text string) metav1.ObjectMeta {
		return metav1.ObjectMeta{Name: fmt.Sprint(i), Namespace: fmt.Sprint("team-", i%namespaces), UID: types.UID(fmt.Sprint(kind, i)), Labels: map[string]string{"app": text, "team": fmt.Sprint(i % 10)}}
	}
	for i := range namespaces {
		o := meta("namespace", i, "")
		o.Name, o.Labels[corev1.LabelMetadataName] = o.Namespace, o.Namespace
		p.Set(&corev1.Namespace{ObjectMeta: o})
	}
	for i := range policies {
		np := &networkingv1.NetworkPolicy{ObjectMeta: meta("policy", i, "")}
		kube.Read(fmt.Sprintf(`{podSelector: {matchLabels: {app: web-%d}}, ingress: [{from: [{podSelector: {matchLabels: {app: web-%d}}}, {namespaceSelector: {matchLabels: {team: "%d"}}}], ports: [{port: 80}]}], egress: [{ports: [{port: http}]}]}`, i%7, i%5, i%10), &np.Spec)
		p.Set(np)
	}
	pod := func(i int, app string) *corev1.Pod {
		o := &corev1.Pod{ObjectMeta: meta("pod", i, app)}
		o.Spec.NodeName = fmt.Sprint("node-", i%300)
		o.Spec.Containers = []corev1.Container{{Ports: []corev1.ContainerPort{{Name: "http", ContainerPort: 8080}}}}
		o.Status.PodIPs = []corev1.PodIP{{IP: netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)}).String()}}
		return o
	}
	start := time.Now()
	for i := range pods {
		p.Set(pod(i, fmt.Sprint("web-", i%7)))
	}
	b.Logf("all pods: %v, %d calls; memory %d MB", time.Since(start), k.calls, (memory()-before)>>20)
	for _, where := range []struct {
		name string
		pod  int
	}{{"here", 0}, {"elsewhere", 1}} {
		b.Run(where.name, func(b *testing.B) {
			for i := range b.N {
				p.Set(pod(where.pod, fmt.Sprint("web-", i%7)))
			}
		})
	}
	b.Run("policy", func(b *testing.B) {
		np := &networkingv1.NetworkPolicy{ObjectMeta: meta("policy", 0, "")}
		for i := range b.N {
			kube.Read(fmt.Sprintf(`{podSelector: {}, ingress: [{from: [{namespaceSelector: {}, podSelector: {matchLabels: {app: web-%d}}}]}]}`, i%7), &np.Spec)
			p.Set(np)
		}
	})
	runtime.KeepAlive(p)
}

// discard is an Enforcer that stores nothing.
type discard struct {
	kube.Enforcer
	calls int
}

func (d *discard) SetPod(string, []policy.Rules, []string) error { d.calls++; return nil }
func (d *discard) SetGroups(netip.Addr, []string) error          { d.calls++; return nil }
