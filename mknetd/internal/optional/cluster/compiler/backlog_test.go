package compiler

import (
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"mknet/tests/lab/kube"
)

// Changes and turns come in any order here, while TestNaive empties the backlog after each change.
func TestBacklogKeepsItsInvariant(t *testing.T) {
	for seed := range uint64(100) {
		d := dice{rand.New(rand.NewPCG(seed, 0))}
		p := newSettled("here", newKernel(), slog.New(slog.DiscardHandler))
		for step := range 60 {
			namespace := pick(d, "a", "b")
			i := d.IntN(5)
			switch d.IntN(5) {
			case 0:
				p.intake.Set(d.networkPolicy(kube.Meta("policy", namespace, fmt.Sprint(i))))
			case 1:
				p.intake.Remove(namespace, kube.Meta("policy", namespace, fmt.Sprint(i)).UID)
			case 2:
				meta := kube.Meta("pod", namespace, fmt.Sprint(i))
				meta.Labels = d.labels()
				p.Compiler.Remove(meta.UID)
				p.Compiler.Set(d.pod(meta, i))
			default:
				p.Turn(namespace)
			}
			if m := outdatedMember(p.Compiler); m != nil {
				t.Fatalf("seed %d, step %d: the pod %s is out of date, and not in the backlog", seed, step, m.name)
			}
		}
	}
}

// outdatedMember does the work again for all members that do not wait for it.
func outdatedMember(c *Compiler) *member {
	ungrouped := memberSet{}
	for _, members := range c.backlog.ungrouped {
		maps.Copy(ungrouped, members)
	}
	for _, m := range c.members {
		before := *m
		if !ungrouped[m] {
			c.regroup(m)
		}
		if c.backlog.stale[m] == 0 {
			c.compilePod(m)
		}
		if !slices.Equal(m.groups, before.groups) || !reflect.DeepEqual(m.rules, before.rules) {
			return m
		}
	}
	return nil
}
