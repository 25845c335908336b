package wanted

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"mknet/spec/allowlist"
)

// Place must be as good as the best of all subsets of the networks.
func TestPlacementOpensLeast(t *testing.T) {
	const networks = 5
	need := allowlist.Lookup("example.org")
	subset := func(bits int) (keys []string) {
		for i := range networks {
			if bits>>i&1 == 1 {
				keys = append(keys, fmt.Sprint(i))
			}
		}
		return keys
	}
	for seed := range uint64(2000) {
		random := rand.New(rand.NewPCG(seed, 0))
		var all []*User
		for i := range 2 + random.IntN(8) {
			bits := 1 << random.IntN(networks)
			bits |= 1 << random.IntN(networks)
			u := &User{Name: fmt.Sprint("c", i), Networks: subset(bits), Passive: random.IntN(2) == 0}
			if i == 0 || random.IntN(3) == 0 {
				u.Needs = map[allowlist.Need][]string{need: u.Networks}
			}
			all = append(all, u)
		}
		// harm is negative if a user stays without the entry.
		harm := func(keys []string) (sum int) {
			for _, u := range all {
				gets := slices.ContainsFunc(u.Networks, func(key string) bool { return slices.Contains(keys, key) })
				switch {
				case u.Needs != nil && !gets:
					return -1
				case u.Needs == nil && gets && u.Passive:
					sum += 101
				case u.Needs == nil && gets:
					sum += 100
				}
			}
			return sum
		}
		placed := Place(need, all)
		got := harm(placed.Networks)
		for bits := range 1 << networks {
			if other := harm(subset(bits)); got < 0 || got/100 != len(placed.Gainers) || (other >= 0 && other < got) {
				t.Fatalf("seed %d: %v has the harm %d, but %v has %d", seed, placed.Networks, got, subset(bits), other)
			}
		}
	}
}

func TestPlacementEndsForManyProjects(t *testing.T) {
	need := allowlist.Lookup("example.org")
	var all []*User
	for i := range 100 {
		both := []string{fmt.Sprint("private", i), fmt.Sprint("public", i)}
		all = append(all,
			&User{Name: fmt.Sprint("backend", i), Networks: both, Needs: map[allowlist.Need][]string{need: both}},
			&User{Name: fmt.Sprint("db", i), Networks: both[:1], Passive: true},
			&User{Name: fmt.Sprint("web", i), Networks: both[1:]})
	}
	placed := Place(need, all)
	if len(placed.Networks) != 100 || slices.ContainsFunc(placed.Gainers, func(u *User) bool { return u.Passive }) {
		t.Errorf("got %v, want all public networks", placed.Networks)
	}
}
