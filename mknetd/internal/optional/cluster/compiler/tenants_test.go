package compiler

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/labels"

	"mknet/spec/policy"
	"mknet/tests/lab/kube"
)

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
	for f := range p.Faults() {
		got = append(got, f.Object.Name)
	}
	if !slices.Equal(sorted(got), names) {
		t.Errorf("got the faults %v, want those of %q", p.Faults(), names)
	}
}

func TestPortNumbersOfATenantHarmOnlyItself(t *testing.T) {
	p, k := tableCluster(t)
	reaches := func(i int) bool {
		return k.passes(packet{from: tablePods["web"], to: kube.RemotePod(i), protocol: policy.TCP, port: uint16(i)})
	}
	crowded := kube.RemotePod(5000)
	for i := range 1025 {
		crowded.Spec.Containers = append(crowded.Spec.Containers, kube.RemotePod(5001+i).Spec.Containers...)
	}
	p.Set(crowded)
	for i := range 1000 {
		p.Set(kube.RemotePod(1 + i))
	}
	allow := kube.NetworkPolicy("shop", "scrape", "{policyTypes: [Egress], egress: [{to: [{namespaceSelector: {}}], ports: [{port: http}]}]}")
	p.Set(allow)
	if wantFaults(t, p); !reaches(1000) || !reaches(5000) {
		t.Error("numbers that fit are left out")
	}
	for i := range 30 {
		p.Set(kube.RemotePod(1001 + i))
	}
	if wantFaults(t, p, "scrape"); !k.passes(parse("web>lab:tcp/8082")) || k.passes(parse("web>lab:tcp/80")) {
		t.Error("the tenant changes what shop may send to lab")
	}
	p.Remove(allow.UID)
	p.Set(kube.AdminPolicy("deny", "subject: {namespaces: {}}, egress: [{action: Deny, to: [{namespaces: {}}], protocols: [{destinationNamedPort: http}]}]"))
	if reaches(1) || reaches(1030) || k.passes(parse("web>lab:tcp/8082")) || !k.passes(parse("web>lab:tcp/80")) {
		t.Error("the tenant changes what the administrator's policy denies")
	}
}

func TestSelectorsOfANamespaceAreLimited(t *testing.T) {
	p, k := tableCluster(t)
	p.Set(kube.NetworkPolicy("shop", "0", "{ingress: [{from: "+kube.Items(1000, "{podSelector: {matchLabels: {app: a%d}}}")+"}]}"))
	wide := kube.NetworkPolicy("shop", "a", "{ingress: [{from: "+kube.Items(maxWideSelectors, "{namespaceSelector: {matchLabels: {team: a%d}}}")+"}]}")
	p.Set(wide)
	wantFaults(t, p)
	for _, namespace := range []string{"shop", "lab"} {
		p.Set(kube.NetworkPolicy(namespace, "b-"+namespace, "{ingress: [{from: [{namespaceSelector: {}}]}]}"))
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
		return "{matchExpressions: [{key: app, operator: NotIn, values: " + kube.Items(values, "a%d") + "}]}"
	}
	for name, c := range map[string]struct{ spec, fault string }{
		"1,000 values fit": {"{podSelector: " + in(1000) + ", ingress: [{from: [{namespaceSelector: " + in(1000) + "}]}]}", ""},
		"values of a peer": {"{ingress: [{from: [{namespaceSelector: " + in(maxWideSelectors*valuesOfSelector) + "}]}]}", "257 different selectors for several namespaces, at most 256 fit"},
		"values for each named port": {
			"{egress: [{to: [{podSelector: " + in(1000) + "}], ports: " + kube.Items(300, "{port: p%d}") + "}]}", "at most 32768 fit",
		},
		"named ports":               {"{egress: [{ports: " + kube.Items(maxSelectors+1, "{port: p%d}") + "}]}", "4097 pairs of a peer and a named port, at most 4096 fit"},
		"many other namespaces fit": {"{ingress: [{}, {from: " + kube.Items(1000, "{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: n%d}}}") + "}]}", ""},
		"groups for the pods of one other namespace": {
			"{ingress: [{from: " + kube.Items(maxWideSelectors+1, "{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: lab}}, podSelector: {matchLabels: {app: a%d}}}") + "}]}", "257 different selectors for one other namespace, at most 256 fit",
		},
		"values of the subject": {"{podSelector: " + in(maxParts) + ", ingress: [{}]}", "isolates all pods"},
	} {
		p, k := tableCluster(t)
		p.Set(kube.NetworkPolicy("shop", "long", c.spec))
		if faults := p.Faults(); len(faults) > 0 != (c.fault != "") || !strings.Contains(fmt.Sprint(faults), c.fault) {
			t.Errorf("%s: got the faults %v, want %q", name, faults, c.fault)
		}
		if k.passes(parse("lab>web:tcp/80")) != (c.fault == "") || !k.passes(parse("old>lab:tcp/80")) {
			t.Errorf("%s: a limit must close shop, and only shop", name)
		}
	}
}

func TestRefusedDenySaysWhatItDoes(t *testing.T) {
	p, k := tableCluster(t)
	p.Set(kube.AdminPolicy("a", "subject: {namespaces: {}}, egress: [{action: Deny, to: [{domainNames: [example.org]}]}]"))
	if faults := fmt.Sprint(p.Faults()); k.passes(parse("web>lab:tcp/80")) || !strings.Contains(faults, "spec.egress[0] denies everything") {
		t.Errorf("the rule must deny everything and say so: %s", faults)
	}
}

// A typo in a reference closes pods.
func TestMissingDocumentGetsAnEvent(t *testing.T) {
	p, _ := tableCluster(t)
	set := func(kind policy.Kind, name, spec string) {
		p.Set(kube.Document(kind, name, spec))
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
		p.Set(kube.NetworkPolicy("shop", fmt.Sprint(i), fmt.Sprintf("{podSelector: {matchLabels: {app: a%d}}}", i)))
	}
	p.Set(kube.NetworkPolicy("shop", "last", "{podSelector: {matchLabels: {app: web}}}"))
	if wantFaults(t, p); k.passes(parse("lab>web:tcp/80")) || !k.passes(parse("web>lab:tcp/80")) {
		t.Error("the last policy must close web, and only web")
	}
	calls := 0
	for _, s := range p.policies["shop"] {
		s.subject.namespaces = countingSelector{s.subject.namespaces, &calls}
	}
	if p.Set(tablePods["lab"]); calls > 0 {
		t.Errorf("a pod of lab was compared with %d policies of shop", calls)
	}
}

func TestInvalidSubjectSelectsNothing(t *testing.T) {
	p, _ := tableCluster(t)
	p.Set(kube.AdminPolicy("a", "subject: {pods: {namespaceSelector: {}, podSelector: {matchLabels: {app: 'not valid'}}}}"))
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

func TestChildPrefersTheACLOfItsOwnPool(t *testing.T) {
	podRange := netip.MustParsePrefix("10.244.1.0/24")
	var all []policy.Object
	for name, pool := range map[string]string{"a": "pods", "b": "children"} {
		all = append(all, readDocument(kube.Document(policy.KindAttachment, name, "{networkACLRef: {name: "+pool+"}, pools: ["+pool+"]}")).objects...)
	}
	set, _ := policy.NewSet(all...) // makes the missing ACLs
	for child, want := range map[bool]string{true: "children", false: "pods"} {
		got := set.For(policy.Endpoint{Address: podRange.Addr(), Child: child}, policy.Pools{"pods": podRange, "children": podRange})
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
		s := networkPolicy(kube.NetworkPolicy("shop", "dns", "{egress: [{to: "+to+", ports: [{port: dns}]}]}"))
		if _, there := s.groups[want]; !there {
			t.Errorf("to %s: got %v, want %s", to, s.groups, want)
		}
	}
}
