package cluster

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"mknet/spec/policy"
	"mknet/spec/privdir"
	"mknet/tests/lab/netlab"
)

// egressPolicy is a policy of the namespace "tenant". It takes JSON, because YAML is slow.
func egressPolicy(name, subject, rules string) *networkingv1.NetworkPolicy {
	np := &networkingv1.NetworkPolicy{TypeMeta: kinds["networkpolicies"], ObjectMeta: metaOf("policy", "tenant", name)}
	if err := json.Unmarshal([]byte(`{"policyTypes":["Egress"],"podSelector":`+subject+`,"egress":`+rules+`}`), &np.Spec); err != nil {
		panic(err)
	}
	return np
}

func repeated(n int, text string) string { return "[" + strings.Repeat(text+",", n-1) + text + "]" }

func withHoles(n int) string {
	return `[{"to":[{"ipBlock":{"cidr":"::/0","except":` + items(n, `"2001:db8:%x:1::/64"`) + `}}],"ports":[{"port":443},{"port":443,"protocol":"UDP"}]}]`
}

// localPod is a pod of the tenant on this node, with a label of its own.
func localPod(i int) *corev1.Pod {
	pod := tenantPod(1 + i)
	pod.Spec.NodeName, pod.Labels["number"] = "here", fmt.Sprint(i)
	return pod
}

// onlyFor gives a localPod rules that differ from those of all others.
func onlyFor(i int) *networkingv1.NetworkPolicy {
	return egressPolicy(fmt.Sprint("only-", i), fmt.Sprintf(`{"matchLabels":{"number":"%d"}}`, i), fmt.Sprintf(`[{"ports":[{"port":%d}]}]`, 1000+i))
}

// copies returns equal policies, each newer than the one before it.
func copies(n int, np *networkingv1.NetworkPolicy) (all []*networkingv1.NetworkPolicy) {
	for i := range n {
		one := *np
		one.ObjectMeta = metaOf("policy", np.Namespace, fmt.Sprintf("%s-%06d", np.Name, i))
		all = append(all, &one)
	}
	return all
}

// dimensions make egress rules with n elements of one kind.
var dimensions = map[string]func(n int) string{
	"exceptions":     withHoles,
	"CIDRs":          func(n int) string { return `[{"to":` + items(n, `{"ipBlock":{"cidr":"2001:db8:%x::/64"}}`) + `}]` },
	"equal CIDRs":    func(n int) string { return `[{"to":` + repeated(n, `{"ipBlock":{"cidr":"10.0.0.0/8"}}`) + `}]` },
	"faulty CIDRs":   func(n int) string { return `[{"to":` + repeated(n, `{"ipBlock":{"cidr":"010.0.0.0/8"}}`) + `}]` },
	"rules":          func(n int) string { return repeated(n, `{"to":[{"podSelector":{}}]}`) },
	"ports":          func(n int) string { return `[{"to":[{"podSelector":{}}],"ports":` + items(n, `{"port":%d}`) + `}]` },
	"named ports":    func(n int) string { return `[{"ports":` + items(n, `{"port":"p%d"}`) + `}]` },
	"one named port": func(n int) string { return `[{"ports":` + repeated(n, `{"port":"http"}`) + `}]` },
	"selectors": func(n int) string {
		return `[{"to":` + items(n, `{"podSelector":{"matchExpressions":[{"key":"k%d","operator":"DoesNotExist"}]}}`) + `}]`
	},
	"values": func(n int) string {
		return `[{"to":[{"podSelector":{"matchExpressions":[{"key":"k","operator":"NotIn","values":` + items(n, `"v%d"`) + `}]}}]}]`
	},
}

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
		p.Set(localPod(i))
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
	for name, rules := range dimensions {
		for _, c := range []struct{ elements, objects, maxBytes int }{{40000, 20, 1 << 20}, {2000, 100, 80 << 20}} {
			p, k := tenantCluster(3)
			before := liveBytes()
			for _, np := range copies(c.objects, egressPolicy("a", "{}", rules(c.elements))) {
				p.in.note(np)
			}
			p.finish()
			if grown := liveBytes() - before; grown > c.maxBytes {
				t.Errorf("%s, %+v: the policies take %d bytes", name, c, grown)
			}
			if len(p.faults()) == 0 || leaves(k, localPod(0), 80) || !leaves(k, tablePods["web"], 80) {
				t.Errorf("%s, %+v: a limit must close the tenant, and only it, with an Event", name, c)
			}
		}
	}
}

func TestPoliciesBeyondTheLimitKeepOnlyTheirName(t *testing.T) {
	p, _ := tenantCluster(0)
	all := copies(12000, egressPolicy("a", "{}", withHoles(100)))
	var before int
	for i, np := range all {
		if p.in.note(np); i == 2000 {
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

// The model sorts the present policies, and takes the first ones that fit.
func TestLedgerDoesNotDependOnTheOrder(t *testing.T) {
	dice, l, present := rand.New(rand.NewPCG(1, 2)), newLedger(), map[string]int{}
	enforced := map[string]*source{}
	set := func(name string) {
		uid := metaOf("", "", name).UID
		l.set(uid, &entry{uid: uid, name: name, items: present[name]}, &source{})
	}
	for step := range 2000 {
		if name := fmt.Sprint(dice.IntN(12)); dice.IntN(4) == 0 {
			delete(present, name)
			l.set(metaOf("", "", name).UID, nil, nil)
		} else {
			present[name] = 1 + dice.IntN(maxItemsOfPolicy)
			set(name)
		}
		for _, name := range l.missing() {
			set(name)
		}
		for uid, s := range l.take("a") {
			if enforced[string(uid)] = s; s == nil {
				delete(enforced, string(uid))
			}
		}
		sum, want := 0, []string(nil)
		for _, name := range slices.Sorted(maps.Keys(present)) {
			if sum += present[name]; sum > maxItemsOfNamespace {
				want = append(want, "overflow of a")
				break
			}
			want = append(want, name)
		}
		if got := slices.Sorted(maps.Keys(enforced)); !slices.Equal(got, want) {
			t.Fatalf("step %d: got %q, want %q", step, got, want)
		}
	}
}

func TestRulesTimesPodsAreLimited(t *testing.T) {
	const pods = 110
	p, k := tenantCluster(pods)
	for i := range pods {
		p.Set(onlyFor(i))
	}
	open := func() (count int) {
		for i := range pods {
			if leaves(k, localPod(i), 1000+i) {
				count++
			}
		}
		return count
	}
	for _, cidrs := range []int{2000, 2001} { // the second finds the node full of old lists
		p.turns = 0
		p.Set(egressPolicy("all", "{}", dimensions["CIDRs"](cidrs)))
		if wantFaults(t, p); open() != pods || p.turns < pods/turnLists {
			t.Errorf("an honest tenant: %d pods are open after %d turns", open(), p.turns)
		}
	}
	p.Set(egressPolicy("all", "{}", dimensions["equal CIDRs"](10000)))
	const fit = maxListsOfNamespace / 10005
	if got := open(); got != fit || !strings.Contains(fmt.Sprint(p.faults()), "does not fit on its node") {
		t.Errorf("%d pods are open, want %d and an Event", got, fit)
	}
	for i := fit; i < pods; i++ {
		p.Remove(localPod(i).UID)
	}
	wantFaults(t, p)
}

func TestGroupsOfAPodAreLimited(t *testing.T) {
	p, k := tableCluster(t)
	const last = "{namespaceSelector: {}, podSelector: {matchExpressions: [{key: z, operator: DoesNotExist}]}}"
	many := items(maxForeignGroups, strings.Replace(last, "key: z", "key: k%d", 1))
	p.Set(tenantPolicy("tenant", "many", "{ingress: [{from: "+many+"}]}"))
	wantFaults(t, p)
	p.Set(tenantPolicy("tenant", "more", "{ingress: [{from: ["+last+"]}]}"))
	if wantFaults(t, p, "more"); len(k.pods["web"].groups) != maxForeignGroups {
		t.Errorf("web has %d groups", len(k.pods["web"].groups))
	}
	same := tenantPolicy("lab", "same", "{ingress: [{from: ["+last+"]}]}")
	if p.Set(same); !k.passes(parse("web>lab:tcp/80")) {
		t.Error("the tenant takes a group from another namespace")
	}
	p.Remove(same.UID)
	wantFaults(t, p, "more")
	if p.Set(adminPolicy("deny", "subject: {namespaces: {}}, ingress: [{action: Deny, from: [{pods: "+last+"}]}]")); k.passes(parse("web>lab:tcp/80")) {
		t.Error("the tenant takes a group from the administrator")
	}
}

// An ADD waits for one turn, so no turn may match all selectors against all pods.
func TestManySelectorsTakeManyTurns(t *testing.T) {
	const pods = 500
	p, k := tenantCluster(1)
	for i := range pods {
		p.Set(tenantPod(100 + i))
	}
	p.in.note(egressPolicy("a", "{}", dimensions["selectors"](4000)))
	if p.turn("tenant", p.in); len(k.groups) == pods {
		t.Error("one turn has made two million matches")
	}
	p.Policies.Set(adminPolicy("deny", "subject: {namespaces: {matchLabels: {kubernetes.io/metadata.name: shop}}}, egress: [{action: Deny, to: [{pods: {"+
		"namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: tenant}}, podSelector: {matchExpressions: [{key: k0, operator: DoesNotExist}]}}}]}]"))
	for i := range pods {
		if k.passes(packet{from: tablePods["web"], to: tenantPod(100 + i)}) {
			t.Fatal("the administrator's policy waits for the tenant's turns, because they share a group")
		}
	}
	if p.finish(); leaves(k, localPod(0), 80) || !k.passes(packet{from: localPod(0), to: tenantPod(100)}) {
		t.Error("the tenant's policy is not in force after the last turn")
	}
}

func TestLongListIsStoredOnce(t *testing.T) {
	dir, err := privdir.Open(t.TempDir()+"/kubernetes", true)
	netlab.Must(t, err)
	defer dir.Close()
	n, before, after := &Node{cfg: Config{Node: "here"}, dir: dir, log: logger(t)}, newKernel(), newKernel()
	netlab.Must(t, n.Enforce(before))
	p := settle(n.policies)
	p.refresh()
	for i := range 100 {
		p.Set(localPod(i))
	}
	for _, holes := range []int{1000, 2000} {
		p.Set(egressPolicy("a", "{}", withHoles(holes)))
		n.savePodsLocked()
	}
	names, _ := dir.Names()
	if _, err := dir.Read(podsFile, 16<<10); err != nil || len(names) != 2 {
		t.Fatalf("got %q, want a small file of pods and one list: %v", names, err)
	}
	uid := string(localPod(7).UID)
	if netlab.Must(t, n.Enforce(after)); !reflect.DeepEqual(after.pods[uid].rules, before.pods[uid].rules) {
		t.Error("a pod has other rules after a restart")
	}
	var old struct{ Rules map[string][]policy.Rules }
	netlab.Must(t, n.read(podsFile, &old))
	if rules := old.Rules[uid]; len(rules) != 1 || rules[0].Default != policy.Deny || rules[0].List != nil {
		t.Errorf("an older release must close the pod, but reads %+v", rules)
	}
	if netlab.Must(t, dir.Remove(names[1])); n.Enforce(newKernel()) == nil {
		t.Error("a missing list is no error")
	}
}

func TestManyGroupsAreStoredOnce(t *testing.T) {
	const pods = 100
	p, before := tenantCluster(0)
	p.Set(tenantPolicy("tenant", "bits", "{ingress: [{from: "+items(16, "{podSelector: {matchLabels: {bit%d: '1'}}}")+"}]}"))
	p.Set(egressPolicy("a", "{}", dimensions["selectors"](200)))
	p.Set(adminPolicy("deny", "subject: {namespaces: {}}, egress: [{action: Deny, to: [{namespaces: {}}], protocols: [{tcp: {}}, {destinationNamedPort: http}]}]"))
	for i := range pods {
		p.Set(tenantPod(1 + i))
	}
	stored, after := p.others(), newKernel()
	for key := range stored[0] {
		if len(key) > 2*longKeyBytes || !strings.Contains(key, "{}{}\n{}{}:http=") {
			t.Fatalf("an older release must find a short key with the administrator's groups, but reads %q", key)
		}
	}
	if newSettled("here", after, logger(t)).restore(p.pods(), stored...); len(stored[0]) != pods || !reflect.DeepEqual(after.groups, before.groups) {
		t.Error("the addresses have other groups after a restart")
	}
}
