package cluster

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/network-policy-api/apis/v1beta1"

	"mknet/spec/policy"
	"mknet/tests/lab/netlab"
)

func metaOf(kind, namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID(kind + namespace + name), ResourceVersion: "7"}
}

func tenantPolicy(namespace, name, spec string) *networkingv1.NetworkPolicy {
	np := &networkingv1.NetworkPolicy{TypeMeta: kinds["networkpolicies"], ObjectMeta: metaOf("policy", namespace, name)}
	read(spec, &np.Spec)
	return np
}

func adminPolicy(name, spec string) *v1beta1.ClusterNetworkPolicy {
	cnp := &v1beta1.ClusterNetworkPolicy{TypeMeta: kinds["clusternetworkpolicies"], ObjectMeta: metaOf("admin", "", name)}
	read("{tier: Admin, priority: 1, "+spec+"}", &cnp.Spec)
	return cnp
}

// tenantPod has the port "http" with the number i, and a label for each bit of i.
func tenantPod(i int) *corev1.Pod {
	pod := &corev1.Pod{TypeMeta: kinds["pods"], ObjectMeta: metaOf("pod", "tenant", fmt.Sprint(i))}
	pod.Labels = map[string]string{}
	for bit := range 16 {
		pod.Labels[fmt.Sprint("bit", bit)] = fmt.Sprint(i >> bit & 1)
	}
	pod.Spec = corev1.PodSpec{NodeName: "there", Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{Name: "http", ContainerPort: int32(i)}}}}}
	pod.Status.PodIP = fmt.Sprintf("10.200.%d.%d", i>>8, i&255)
	pod.Status.PodIPs = []corev1.PodIP{{IP: pod.Status.PodIP}}
	return pod
}

// items formats the numbers from 0 to n-1 as a YAML list.
func items(n int, format string) string {
	list := make([]string, n)
	for i := range list {
		list[i] = fmt.Sprintf(format, i)
	}
	return "[" + strings.Join(list, ",") + "]"
}

func tableCluster(t *testing.T) (*settled, *kernel) {
	k := newKernel()
	p := newSettled("here", k, logger(t))
	for _, pod := range tablePods {
		p.Set(pod)
	}
	return p, k
}

func wantFaults(t *testing.T, p *settled, names ...string) {
	t.Helper()
	var got []string
	for f := range p.faults() {
		got = append(got, f.object.Name)
	}
	if !slices.Equal(sorted(got), names) {
		t.Errorf("got the faults %v, want those of %q", p.faults(), names)
	}
}

func TestPortNumbersOfATenantHarmOnlyItself(t *testing.T) {
	p, k := tableCluster(t)
	reaches := func(i int) bool {
		return k.passes(packet{from: tablePods["web"], to: tenantPod(i), protocol: policy.TCP, port: uint16(i)})
	}
	crowded := tenantPod(5000)
	for i := range 1025 {
		crowded.Spec.Containers = append(crowded.Spec.Containers, tenantPod(5001+i).Spec.Containers...)
	}
	p.Set(crowded)
	for i := range 1000 {
		p.Set(tenantPod(1 + i))
	}
	allow := tenantPolicy("shop", "scrape", "{policyTypes: [Egress], egress: [{to: [{namespaceSelector: {}}], ports: [{port: http}]}]}")
	p.Set(allow)
	if wantFaults(t, p); !reaches(1000) || !reaches(5000) {
		t.Error("numbers that fit are left out")
	}
	for i := range 30 {
		p.Set(tenantPod(1001 + i))
	}
	if wantFaults(t, p, "scrape"); !k.passes(parse("web>lab:tcp/8082")) || k.passes(parse("web>lab:tcp/80")) {
		t.Error("the tenant changes what shop may send to lab")
	}
	p.Remove(allow.UID)
	p.Set(adminPolicy("deny", "subject: {namespaces: {}}, egress: [{action: Deny, to: [{namespaces: {}}], protocols: [{destinationNamedPort: http}]}]"))
	if reaches(1) || reaches(1030) || k.passes(parse("web>lab:tcp/8082")) || !k.passes(parse("web>lab:tcp/80")) {
		t.Error("the tenant changes what the administrator's policy denies")
	}
}

func TestSelectorsOfANamespaceAreLimited(t *testing.T) {
	p, k := tableCluster(t)
	p.Set(tenantPolicy("shop", "0", "{ingress: [{from: "+items(1000, "{podSelector: {matchLabels: {app: a%d}}}")+"}]}"))
	wide := tenantPolicy("shop", "a", "{ingress: [{from: "+items(maxWideSelectors, "{namespaceSelector: {matchLabels: {team: a%d}}}")+"}]}")
	p.Set(wide)
	wantFaults(t, p)
	for _, namespace := range []string{"shop", "lab"} {
		p.Set(tenantPolicy(namespace, "b-"+namespace, "{ingress: [{from: [{namespaceSelector: {}}]}]}"))
	}
	if wantFaults(t, p, "b-shop"); k.passes(parse("lab>web:tcp/80")) || !k.passes(parse("web>lab:tcp/80")) {
		t.Error("the limit must close shop, and only shop")
	}
	p.Remove(wide.UID)
	if wantFaults(t, p); !k.passes(parse("lab>web:tcp/80")) {
		t.Error("the policy does not come back when it fits")
	}
}

// Valid policies of one tenant must not take the memory of all nodes, or hold up the start of their pods.
func TestLongPoliciesOfATenantAreLimited(t *testing.T) {
	in := func(values int) string {
		return "{matchExpressions: [{key: app, operator: NotIn, values: " + items(values, "a%d") + "}]}"
	}
	for name, c := range map[string]struct{ spec, fault string }{
		"1,000 values fit": {"{podSelector: " + in(1000) + ", ingress: [{from: [{namespaceSelector: " + in(1000) + "}]}]}", ""},
		"values of a peer": {"{ingress: [{from: [{namespaceSelector: " + in(maxWideSelectors*valuesOfSelector) + "}]}]}", "256 of them"},
		"values for each named port": {
			"{egress: [{to: [{podSelector: " + in(1000) + "}], ports: " + items(300, "{port: p%d}") + "}]}", "at most 32768 fit",
		},
		"named ports":               {"{egress: [{ports: " + items(maxSelectors+1, "{port: p%d}") + "}]}", "pairs of a peer and a named port"},
		"many other namespaces fit": {"{ingress: [{}, {from: " + items(1000, "{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: n%d}}}") + "}]}", ""},
		"groups for the pods of one other namespace": {
			"{ingress: [{from: " + items(maxWideSelectors+1, "{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: lab}}, podSelector: {matchLabels: {app: a%d}}}") + "}]}", "each other namespace",
		},
		"values of the subject": {"{podSelector: " + in(maxParts) + ", ingress: [{}]}", "isolates all pods"},
	} {
		p, k := tableCluster(t)
		p.Set(tenantPolicy("shop", "long", c.spec))
		if faults := p.faults(); len(faults) > 0 != (c.fault != "") || !strings.Contains(fmt.Sprint(faults), c.fault) {
			t.Errorf("%s: got the faults %v, want %q", name, faults, c.fault)
		}
		if k.passes(parse("lab>web:tcp/80")) != (c.fault == "") || !k.passes(parse("old>lab:tcp/80")) {
			t.Errorf("%s: a limit must close shop, and only shop", name)
		}
	}
}

func TestRefusedDenySaysWhatItDoes(t *testing.T) {
	p, k := tableCluster(t)
	p.Set(adminPolicy("a", "subject: {namespaces: {}}, egress: [{action: Deny, to: [{domainNames: [example.org]}]}]"))
	if faults := fmt.Sprint(p.faults()); k.passes(parse("web>lab:tcp/80")) || !strings.Contains(faults, "spec.egress[0] denies everything") {
		t.Errorf("the rule must deny everything and say so: %s", faults)
	}
}

// A typo in a reference closes pods.
func TestMissingDocumentGetsAnEvent(t *testing.T) {
	p, _ := tableCluster(t)
	set := func(kind policy.Kind, name, spec string) {
		p.Set(documentOf(kind, name, spec))
		p.SetDocuments(func([]policy.Object, []string) {})
	}
	set(policy.KindAttachment, "pods", "{securityGroupRefs: [{name: web}], endpoints: [{namespace: shop}]}")
	wantFaults(t, p, "pods")
	set(policy.KindSecurityGroup, "web", "{ingress: [{protocol: all}]}")
	wantFaults(t, p)
}

// countingSelector counts its matches.
type countingSelector struct {
	labels.Selector
	calls *int
}

func (s countingSelector) Matches(l labels.Labels) bool {
	*s.calls++
	return s.Selector.Matches(l)
}

func TestPoliciesOfATenantCostOtherPodsNothing(t *testing.T) {
	p, k := tableCluster(t)
	for i := range 10000 {
		p.Set(tenantPolicy("shop", fmt.Sprint(i), fmt.Sprintf("{podSelector: {matchLabels: {app: a%d}}}", i)))
	}
	p.Set(tenantPolicy("shop", "last", "{podSelector: {matchLabels: {app: web}}}"))
	if wantFaults(t, p); k.passes(parse("lab>web:tcp/80")) || !k.passes(parse("web>lab:tcp/80")) {
		t.Error("the last policy must close web, and only web")
	}
	calls := 0
	for _, s := range p.sources {
		s.subject.namespaces = countingSelector{s.subject.namespaces, &calls}
	}
	if p.Set(tablePods["lab"]); calls > 0 {
		t.Errorf("a pod of lab was compared with %d policies of shop", calls)
	}
}

func TestInvalidSubjectSelectsNothing(t *testing.T) {
	p, _ := tableCluster(t)
	p.Set(adminPolicy("a", "subject: {pods: {namespaceSelector: {}, podSelector: {matchLabels: {app: 'not valid'}}}}"))
	wantFaults(t, p, "a")
}

func TestRangesLeaveOutExactlyTheHoles(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	prefix := func(bits int) netip.Prefix {
		return netip.PrefixFrom(netip.AddrFrom4([4]byte{255, 255, 255, byte(r.IntN(256))}), bits).Masked()
	}
	for range 500 {
		whole, holes := prefix(24+r.IntN(2)), []netip.Prefix{}
		for range r.IntN(9) {
			holes = append(holes, prefix(25+r.IntN(8)))
		}
		parts := policy.RangeOf(whole).Without(holes)
		for a := netip.MustParseAddr("255.255.255.0"); a.IsValid(); a = a.Next() {
			want := whole.Contains(a) && !slices.ContainsFunc(holes, func(p netip.Prefix) bool { return p.Contains(a) })
			if slices.ContainsFunc(parts, func(p policy.AddressRange) bool { return p.Contains(a) }) != want {
				t.Fatalf("%s without %s: %v is wrong at %s", whole, holes, parts, a)
			}
		}
	}
}

func TestTenantsInTheKernel(t *testing.T) {
	s, n, add := startNode(t)
	web, ns := add("web", "")
	inside, outside := netlab.ServeTCP(t, ns, web.Address.String()+":80"), netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":80")
	remote := netlab.ServeTCP(t, n.Internet, podThere+":80")

	t.Log("the policy of a tenant tells 4,200 pods apart")
	s.tell("ADDED", "networkpolicies", tenantPolicy("tenant", "bits", "{ingress: [{from: "+items(16, "{podSelector: {matchLabels: {bit%d: '1'}}}")+"}]}"))
	for i := range 4200 {
		s.tell("ADDED", "pods", tenantPod(i))
	}
	last := tenantPod(4200)
	last.Status.PodIPs[0].IP = podThere
	s.tell("ADDED", "pods", last)
	// On a busy machine these pods take longer than an ADD waits. The Event of a later one marks their end.
	s.tell("ADDED", "pods", annotated(localPod(4201), allowKey, "marker.example:0"))
	s.waitForEvent(t, "marker.example")
	_, client := add("client", "")
	s.tell("ADDED", "networkpolicies", tenantPolicy("shop", "in", "{ingress: [{from: [{namespaceSelector: {}}]}]}"))
	eventually(t, "the policy is in force", func() bool { return netlab.Closed(n.Internet, inside) })
	netlab.MustConnect(t, client, inside)
	netlab.MustPing(t, n.Internet, web.Address.String(), "-I", podThere)

	t.Log("a tenant's pod claims the UID of web")
	mirror := &corev1.Pod{TypeMeta: kinds["pods"], ObjectMeta: metaOf("pod", "other", "copy"), Spec: corev1.PodSpec{NodeName: "here"}}
	mirror.Annotations = map[string]string{corev1.MirrorPodAnnotationKey: web.Pod.UID}
	s.tell("ADDED", "pods", mirror)
	kernel, _ := add("kernel", "multikernel")
	netlab.MustNotConnect(t, n.Internet, inside)

	t.Log("1,000 holes fit, and 3,000 get an Event")
	holes := func(count int) *networkingv1.NetworkPolicy {
		np := tenantPolicy("shop", "out", "{policyTypes: [Egress], egress: [{to: [{ipBlock: {cidr: 0.0.0.0/0, except: ["+netlab.InternetAddr+"/32]}}]}]}")
		for block, i := np.Spec.Egress[0].To[0].IPBlock, 1; i < count; i++ {
			block.Except = append(block.Except, fmt.Sprintf("%d.%d.7.9/32", 20+i%100, i/100))
		}
		return np
	}
	s.tell("ADDED", "networkpolicies", holes(1000))
	eventually(t, "the hole is closed", func() bool { return netlab.Closed(ns, outside) })
	netlab.MustConnect(t, ns, remote)
	s.tell("MODIFIED", "networkpolicies", holes(3000))
	s.waitForEvent(t, "has 3001 different CIDRs")
	netlab.MustNotConnect(t, ns, remote)
	s.tell("DELETED", "networkpolicies", holes(1))

	t.Log("the pool children has only the children")
	child := n.Boot(t, kernel, "boot-1")
	netlab.MustConnect(t, child.Namespace, outside)
	s.tell("ADDED", "attachments", documentOf(policy.KindAttachment, "shut", "{networkACLRef: {name: missing}, pools: [children]}"))
	eventually(t, "the child is closed", func() bool { return netlab.Closed(child.Namespace, outside) })
	netlab.MustConnect(t, ns, outside)

	t.Log("the server has ClusterNetworkPolicy v1alpha2")
	s.tell("ADDED", "clusternetworkpolicies", adminPolicy("deny", "subject: {namespaces: {}}, egress: [{action: Deny, to: [{networks: [0.0.0.0/0]}]}]"))
	eventually(t, "the pod is closed", func() bool { return netlab.Closed(ns, outside) })
}

func TestChildPrefersTheACLOfItsOwnPool(t *testing.T) {
	var all []policy.Object
	for name, pool := range map[string]string{"a": "pods", "b": "children"} {
		all = append(all, readDocument(documentOf(policy.KindAttachment, name, "{networkACLRef: {name: "+pool+"}, pools: ["+pool+"]}")).objects...)
	}
	set, _ := policy.NewSet(all...) // makes the missing ACLs
	for child, want := range map[bool]string{true: "children", false: "pods"} {
		got := set.For(policy.Endpoint{Address: here.Range.Addr(), Child: child}, policy.Pools{"pods": here.Range, "children": here.Range})
		if got.ACL.Metadata.Name != want {
			t.Errorf("got the ACL of %s, want that of %s", got.ACL.Metadata.Name, want)
		}
	}
}

// Stored rules name groups, so another name would drop packets during an upgrade.
func TestGroupOfANamedPortKeepsItsName(t *testing.T) {
	for to, want := range map[string]string{
		"[]":                               "{}{}[0.0.0.0/0]:dns",
		"[{ipBlock: {cidr: 10.0.0.0/16}}]": "{}{}[10.0.0.0/16]:dns",
		"[{ipBlock: {cidr: 10.0.0.7/32}}]": "{}{}[10.0.0.7/32]:dns",
	} {
		s := networkPolicy(tenantPolicy("shop", "dns", "{egress: [{to: "+to+", ports: [{port: dns}]}]}"))
		if _, there := s.groups[want]; !there {
			t.Errorf("to %s: got %v, want %s", to, s.groups, want)
		}
	}
}
