package compiler

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"k8s.io/apimachinery/pkg/types"

	"mknet/spec/policy"
	"mknet/tests/lab/kube"
	"mknet/tests/lab/netlab"
)

// The model sorts the present policies, and knows nothing of their history.
func TestAdmissionDoesNotDependOnTheOrder(t *testing.T) {
	type size struct{ items, parts int }
	dice := rand.New(rand.NewPCG(1, 2))
	l := newLedger("a")
	present := map[string]size{}
	enforced := map[types.UID]*source{}
	ports := make([]port, maxParts)
	set := func(name string) {
		rules := map[policy.Direction][]rule{policy.Ingress: {{ports: ports[:present[name].parts-1]}}}
		l.set(&entry{uid: types.UID(name), name: name, items: present[name].items, written: &source{rules: rules}})
	}
	for step := range 2000 {
		for range 1 + dice.IntN(3) {
			name := fmt.Sprint(dice.IntN(12))
			if dice.IntN(4) == 0 {
				delete(present, name)
				l.remove(types.UID(name))
			} else {
				present[name] = size{1 + dice.IntN(maxItemsOfPolicy), 1 + dice.IntN(maxParts/3)}
				set(name)
			}
		}
		maps.Copy(enforced, l.take())
		for _, name := range l.missing {
			set(name)
		}
		maps.Copy(enforced, l.take())

		var sum size
		want := map[string]bool{} // true: it has its rules
		for _, name := range slices.Sorted(maps.Keys(present)) {
			sum.items += present[name].items
			if sum.items > maxItemsOfNamespace {
				want["overflow of a"] = false
				break
			}
			want[name] = sum.parts+present[name].parts <= maxParts
			if want[name] {
				sum.parts += present[name].parts
			}
		}
		got := map[string]bool{}
		for uid, s := range enforced {
			if s != nil {
				got[string(uid)] = len(s.rules[policy.Ingress]) > 0
			}
		}
		if !maps.Equal(got, want) {
			t.Fatalf("step %d: got %v, want %v", step, got, want)
		}
	}
}

func TestRefusalPrintsUseAndLimit(t *testing.T) {
	for _, c := range []struct {
		dimension          string
		elements, policies int
		want               string
	}{
		{"ports", 30000, 3, "have 90006 rules, ports and values of spec.podSelector, at most 65536 fit"},
		{"ports", 30000, 5, "have 150050 items, at most 131072 fit"},
		{"selectors", 4100, 1, "have 4100 different selectors of peers, at most 4096 fit"},
		{"selectors", 300, 1, "a pod matches 300 different selectors of this namespace, at most 256 fit"},
		{"equal CIDRs", 30000, 3, "has 90003 rules, peers and ports, at most 65536 fit"},
	} {
		p, _ := tenantCluster(1)
		for _, np := range kube.Copies(c.policies, kube.EgressPolicy("a", "{}", kube.Dimensions[c.dimension](c.elements))) {
			p.intake.Set(np)
		}
		p.finish()
		netlab.Contains(t, fmt.Sprint(p.Faults()), c.want)
	}
}
