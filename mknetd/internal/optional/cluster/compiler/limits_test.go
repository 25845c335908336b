package compiler

import (
	"fmt"
	"log/slog"
	"reflect"
	"runtime"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"mknet/tests/lab/kube"
	"mknet/tests/lab/suite"
)

func liveBytes() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

func tenantCluster(pods int) (*settled, *kernel) {
	k := newKernel()
	p := newSettled("here", k, slog.New(slog.DiscardHandler))
	for i := range pods {
		p.Set(kube.LocalPod(i))
	}
	p.Set(tablePods["web"])
	return p, k
}

// leaves returns true if a pod reaches this port outside the cluster.
func leaves(k *kernel, pod *corev1.Pod, port int) bool {
	first := parse(fmt.Sprint("web>192.0.2.9:tcp/", port))
	first.from = pod
	return k.passes(first)
}

func TestEachDimensionOfAPolicyIsLimited(t *testing.T) {
	suite.Slow(t)
	for name, rules := range kube.Dimensions {
		for _, c := range []struct{ elements, objects, maxBytes int }{{40000, 20, 1 << 20}, {2000, 100, 80 << 20}} {
			p, k := tenantCluster(3)
			before := liveBytes()
			for _, np := range kube.Copies(c.objects, kube.EgressPolicy("a", "{}", rules(c.elements))) {
				p.intake.Set(np)
			}
			p.finish()
			if grown := liveBytes() - before; grown > c.maxBytes {
				t.Errorf("%s, %+v: the policies take %d bytes", name, c, grown)
			}
			if len(p.Faults()) == 0 || leaves(k, kube.LocalPod(0), 80) || !leaves(k, tablePods["web"], 80) {
				t.Errorf("%s, %+v: a limit must close the tenant, and only it, with an Event", name, c)
			}
		}
	}
}

func TestPoliciesBeyondTheLimitKeepOnlyTheirName(t *testing.T) {
	p, _ := tenantCluster(0)
	all := kube.Copies(12000, kube.EgressPolicy("a", "{}", kube.WithHoles(100)))
	var before int
	for i, np := range all {
		if p.intake.Set(np); i == 2000 {
			p.finish()
			before = liveBytes()
		}
	}
	p.finish()
	if each := (liveBytes() - before) / 10000; each > 300 {
		t.Errorf("a refused policy takes %d bytes", each)
	}
	wantFaults(t, p, all[maxItemsOfNamespace/itemsOfPolicy(&all[0].Spec)].Name)
}

func TestRulesTimesPodsAreLimited(t *testing.T) {
	suite.Slow(t)
	const pods = 110
	p, k := tenantCluster(pods)
	for i := range pods {
		p.Set(kube.OnlyFor(i))
	}
	open := func() (count int) {
		for i := range pods {
			if leaves(k, kube.LocalPod(i), 1000+i) {
				count++
			}
		}
		return count
	}
	for _, cidrs := range []int{2000, 2001} { // the second finds the node full of old lists
		p.turns = 0
		p.Set(kube.EgressPolicy("all", "{}", kube.Dimensions["CIDRs"](cidrs)))
		if wantFaults(t, p); open() != pods || p.turns < pods/turnLists {
			t.Errorf("an honest tenant: %d pods are open after %d turns", open(), p.turns)
		}
	}
	p.Set(kube.EgressPolicy("all", "{}", kube.Dimensions["equal CIDRs"](10000)))
	const fit = maxListsOfNamespace / 10005
	if got := open(); got != fit || !strings.Contains(fmt.Sprint(p.Faults()), "270135 rules, peers and ports there, at most 262144 fit") {
		t.Errorf("%d pods are open, want %d and an Event", got, fit)
	}
	for i := fit; i < pods; i++ {
		p.Remove(kube.LocalPod(i).UID)
	}
	wantFaults(t, p)
}

func TestGroupsOfAPodAreLimited(t *testing.T) {
	p, k := tableCluster(t)
	const last = "{namespaceSelector: {}, podSelector: {matchExpressions: [{key: z, operator: DoesNotExist}]}}"
	many := kube.Items(maxForeignGroups, strings.Replace(last, "key: z", "key: k%d", 1))
	p.Set(kube.NetworkPolicy("tenant", "many", "{ingress: [{from: "+many+"}]}"))
	wantFaults(t, p)
	p.Set(kube.NetworkPolicy("tenant", "more", "{ingress: [{from: ["+last+"]}]}"))
	if wantFaults(t, p, "more"); len(k.Pods["web"].Groups) != maxForeignGroups {
		t.Errorf("web has %d groups", len(k.Pods["web"].Groups))
	}
	same := kube.NetworkPolicy("lab", "same", "{ingress: [{from: ["+last+"]}]}")
	if p.Set(same); !k.passes(parse("web>lab:tcp/80")) {
		t.Error("the tenant takes a group from another namespace")
	}
	p.Remove(same.UID)
	wantFaults(t, p, "more")
	if p.Set(kube.AdminPolicy("deny", "subject: {namespaces: {}}, ingress: [{action: Deny, from: [{pods: "+last+"}]}]")); k.passes(parse("web>lab:tcp/80")) {
		t.Error("the tenant takes a group from the administrator")
	}
}

// An ADD waits for one turn, so no turn may match all selectors against all pods.
func TestManySelectorsTakeManyTurns(t *testing.T) {
	const pods = 500
	p, k := tenantCluster(1)
	for i := range pods {
		p.Set(kube.RemotePod(100 + i))
	}
	p.intake.Set(kube.EgressPolicy("a", "{}", kube.Dimensions["selectors"](4000)))
	if p.Turn("tenant"); len(k.Groups) == pods {
		t.Error("one turn has made two million matches")
	}
	p.Compiler.Set(kube.AdminPolicy("deny", "subject: {namespaces: {matchLabels: {kubernetes.io/metadata.name: shop}}}, egress: [{action: Deny, to: [{pods: {"+
		"namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: tenant}}, podSelector: {matchExpressions: [{key: k0, operator: DoesNotExist}]}}}]}]"))
	for i := range pods {
		if k.passes(packet{from: tablePods["web"], to: kube.RemotePod(100 + i)}) {
			t.Fatal("the administrator's policy waits for the tenant's turns, because they share a group")
		}
	}
	if p.finish(); leaves(k, kube.LocalPod(0), 80) || !k.passes(packet{from: kube.LocalPod(0), to: kube.RemotePod(100)}) {
		t.Error("the tenant's policy is not in force after the last turn")
	}
}

func TestManyGroupsAreStoredOnce(t *testing.T) {
	const pods = 100
	p, before := tenantCluster(0)
	p.Set(kube.NetworkPolicy("tenant", "bits", "{ingress: [{from: "+kube.Items(16, "{podSelector: {matchLabels: {bit%d: '1'}}}")+"}]}"))
	p.Set(kube.EgressPolicy("a", "{}", kube.Dimensions["selectors"](200)))
	p.Set(kube.AdminPolicy("deny", "subject: {namespaces: {}}, egress: [{action: Deny, to: [{namespaces: {}}], protocols: [{tcp: {}}, {destinationNamedPort: http}]}]"))
	for i := range pods {
		p.Set(kube.RemotePod(1 + i))
	}
	stored, after := p.addressSnapshot(), newKernel()
	for key := range stored.IPv4 {
		if len(key) > 2*longKeyBytes || !strings.Contains(key, "{}{}\n{}{}:http=") {
			t.Fatalf("an older release must find a short key with the administrator's groups, but reads %q", key)
		}
	}
	if newSettled("here", after, logger(t)).Restore(p.podSnapshot(), stored); len(stored.IPv4) != pods || !reflect.DeepEqual(after.Groups, before.Groups) {
		t.Error("the addresses have other groups after a restart")
	}
}
