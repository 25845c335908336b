package wanted

import (
	"cmp"
	"slices"

	"mknet/spec/allowlist"
	"mknet/spec/policy"
)

// User is a container of networks that learn.
type User struct {
	Name     string
	Networks []string                    // their keys
	Needs    map[allowlist.Need][]string // for each need, the networks that have learned it
	Held     []policy.GroupEgress        // by the lists of all its networks
	// Passive: it has begun no connection and publishes no port, like a database.
	Passive bool
	Ended   bool // it will not start again
}

// Placement says where one entry goes.
type Placement struct {
	Networks       []string
	Users, Gainers []*User // a gainer gets the entry without a need for it
}

// compare orders placements by the harm that they do.
func (p Placement) compare(other Placement) int {
	passive := func(gainers []*User) (count int) {
		for _, u := range gainers {
			if u.Passive {
				count++
			}
		}
		return count
	}
	return cmp.Or(len(p.Gainers)-len(other.Gainers), passive(p.Gainers)-passive(other.Gainers))
}

func (p Placement) reaches(u *User) bool {
	return slices.ContainsFunc(u.Networks, func(key string) bool { return slices.Contains(p.Networks, key) })
}

// mostTries bounds the search for one entry. After so many, the best placement so far stays.
const mostTries = 2000

// Place finds the networks that give an entry to all who need it, and to the fewest others.
func Place(need allowlist.Need, all []*User) Placement {
	s := search{need: need}
	isUser := map[string]bool{} // by name, because Compose makes a container anew after each change
	for _, u := range all {
		if len(u.Needs[need]) > 0 {
			s.users = append(s.users, u)
			isUser[u.Name] = true
		}
	}
	// If the whole project is down, its ended containers stand for the next ones.
	runs := slices.ContainsFunc(s.users, func(u *User) bool { return !u.Ended })
	for _, u := range all {
		if !isUser[u.Name] && !(runs && u.Ended) && !need.MetBy(u.Held) {
			s.others = append(s.others, u)
		}
	}
	s.extend(Placement{Users: s.users})
	return s.best
}

type search struct {
	need          allowlist.Need
	users, others []*User
	best          Placement
	tries         int
}

// extend tries each network of the first user that p does not reach, the most promising one first.
func (s *search) extend(p Placement) {
	s.tries++
	if s.best.Networks != nil && (s.tries > mostTries || p.compare(s.best) >= 0) {
		return
	}
	i := slices.IndexFunc(s.users, func(u *User) bool { return !p.reaches(u) })
	if i < 0 {
		s.best = p
		return
	}
	var choices []Placement
	for _, network := range s.users[i].Needs[s.need] {
		next := Placement{Networks: append(slices.Clip(p.Networks), network), Users: s.users}
		for _, u := range s.others {
			isCounted := slices.ContainsFunc(next.Gainers, func(g *User) bool { return g.Name == u.Name })
			if next.reaches(u) && !isCounted {
				next.Gainers = append(next.Gainers, u)
			}
		}
		choices = append(choices, next)
	}
	slices.SortStableFunc(choices, Placement.compare)
	for _, next := range choices {
		s.extend(next)
	}
}
