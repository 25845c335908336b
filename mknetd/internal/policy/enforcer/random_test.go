package enforcer

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"mknet/spec/policy"
	"mknet/tests/lab/policymodel"
)

const (
	storyPods  = promptTables + 4
	storyPeers = storyPods + 3 // the others run on other nodes
)

// story changes a tenant's pods at random. All of them admit the group "all" at port 1, and all peers are in it.
type story struct {
	*fake
	t      *testing.T
	e      *Enforcer
	random *rand.Rand

	rules   [storyPods][]policy.Rules
	groups  [storyPeers][]string
	running [storyPeers]bool
	during  func() // runs in each insertion without the lock
}

func newStory(t *testing.T, seed uint64) *story {
	s := &story{fake: newFake(), t: t, e: New(pools), random: rand.New(rand.NewPCG(seed, 0))}
	s.must(s.e.Open(s))
	return s
}

func (s *story) must(errs ...error) {
	s.t.Helper()
	if err := errors.Join(errs...); err != nil && (s.failAt == 0 || !errors.Is(err, errInjected)) {
		s.t.Fatal(err)
	}
}

func (s *story) InsertTable(n uint32, table []byte) error {
	if _, free := s.e.Status(); free && s.during != nil {
		s.during()
	}
	return s.fake.InsertTable(n, table)
}

func (s *story) label() string { return fmt.Sprint("label", s.random.IntN(8)) }

func groupRule(action policy.Action, group string, port uint16) policy.Rule {
	return policy.Rule{Action: action, Protocol: policy.TCP, Ports: []policy.PortRange{{From: port, To: port}}, Groups: []string{group}, Policy: policy.Key{Name: "tenant/a"}}
}

func (s *story) drawRules(i int) {
	s.rules[i] = []policy.Rules{{Tier: policy.TierNetwork, Direction: policy.Ingress, Default: policy.Deny, List: []policy.Rule{
		groupRule(policy.Allow, "all", 1), groupRule(policy.Allow, s.label(), 2), groupRule(policy.Allow, s.label(), 3),
	}}}
	if s.random.IntN(6) == 0 {
		s.rules[i] = append(s.rules[i], policy.Rules{Tier: policy.TierAdmin, Direction: policy.Ingress, Default: policy.Pass, List: []policy.Rule{groupRule(policy.Deny, s.label(), 2)}})
	}
}

func (s *story) tell(i int) {
	if i < storyPods {
		s.must(s.e.SetPod(endpoints(i)[0].Pod, s.rules[i], s.groups[i]))
	} else if s.running[i] {
		s.must(s.e.SetGroups(addr(i), s.groups[i]))
	}
}

// start with inside set leaves out the wait of SetEndpoint, which could be for the caller's own insertion.
func (s *story) start(i int, inside bool) {
	s.running[i] = true
	s.tell(i)
	ep := endpoints(i)[0]
	ep.Namespace = "tenant"
	if i < storyPods && inside {
		s.must(s.e.writeEndpoint(ep))
	} else if i < storyPods {
		s.must(s.e.SetEndpoint(ep))
	}
}

func (s *story) startAll() {
	for i := range storyPeers {
		if s.groups[i] = []string{"all"}; i < storyPods {
			s.drawRules(i)
		}
		s.start(i, false)
	}
	s.must(s.e.Sweep())
}

// step never stops a peer with an even number.
func (s *story) step(inside bool) {
	switch i, kind := s.random.IntN(storyPeers), s.random.IntN(12); {
	case kind < 6:
		s.groups[i] = []string{"all", s.label(), s.label()}
		s.tell(i)
	case kind < 8 && i < storyPods:
		s.drawRules(i)
		s.tell(i)
	case kind == 8 && i%2 == 1:
		s.running[i] = false
		s.must(s.e.RemoveEndpoint(endpoints(i)[0]), s.e.SetGroups(addr(i), nil))
	case kind < 10:
		s.start(i, inside)
	case inside:
		s.must(s.e.deleteRetired())
	case kind == 10:
		s.must(s.e.Together(func() { s.step(true); s.step(true) }))
	default:
		s.must(s.e.Sweep())
	}
}

func (s *story) verdict(from, to int, port uint16) policy.Reason {
	return s.judge(s.t, policy.Ingress, addr(to), policymodel.Packet{Source: addr(from), Destination: addr(to), Protocol: uint8(policy.TCP), DestinationPort: port})
}

func (s *story) wantNoBreak() {
	from := 2 * (len(s.ops) % (storyPeers/2 + 1))
	for to := 0; to < storyPods; to += 2 {
		if got := s.verdict(from, to, 1); got != policy.ACLPass+2*policy.Reason(policy.TierNetwork) {
			s.t.Fatalf("the connection of %d to %d breaks at op %d: %v", from, to, len(s.ops), got)
		}
	}
}

func (s *story) wantAsFresh() {
	fresh := newStory(s.t, 0)
	fresh.rules, fresh.groups = s.rules, s.groups
	for i, runs := range s.running {
		if runs {
			fresh.start(i, false)
		}
	}
	fresh.must(fresh.e.Sweep())
	for i := range storyPeers * storyPods {
		for port := range uint16(4) {
			from, to := i/storyPods, i%storyPods
			if got, want := s.verdict(from, to, port), fresh.verdict(from, to, port); got != want {
				s.t.Fatalf("%d to %d, port %d: %v, want %v", from, to, port, got, want)
			}
		}
	}
	sizes := func(s *story) []int {
		return []int{len(s.tables), len(s.points), len(s.identities), len(s.e.inserted), len(s.e.lag.tables), len(s.e.lag.lacked), len(s.e.lag.waiting), len(s.e.lag.overtaken), len(s.e.retired)}
	}
	if !slices.Equal(sizes(s), sizes(fresh)) {
		s.t.Errorf("the maps have the sizes %v, want %v", sizes(s), sizes(fresh))
	}
}

// A seed fixes the kinds of changes, but not the order in which the enforcer walks its maps.
func TestRandomChangesEndLikeAFreshStart(t *testing.T) {
	for seed := range uint64(20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			s := newStory(t, seed)
			s.startAll()
			s.seen = s.wantNoBreak
			s.during = func() {
				if s.random.IntN(2) == 0 {
					s.step(true)
				}
			}
			for range 40 {
				if seed%2 == 1 && s.failAt <= len(s.ops) {
					s.failAt = len(s.ops) + 1 + s.random.IntN(20)
				}
				s.step(false)
			}
			s.during, s.failAt = nil, 0
			if s.e.err != nil {
				s.must(s.e.Retry())
			}
			for len(s.e.Retired()) > 0 {
				<-s.e.Retired()
				s.must(s.e.Sweep())
			}
			s.wantAsFresh()
		})
	}
}

func TestRestlessLabelsKeepNoOldRights(t *testing.T) {
	const peer = storyPeers - 1
	s := newStory(t, 0)
	s.startAll()
	s.rules[0] = []policy.Rules{{Tier: policy.TierAdmin, Direction: policy.Ingress, Default: policy.Allow, List: []policy.Rule{groupRule(policy.Deny, "banned", 2)}}}
	s.tell(0)
	allowed := s.verdict(peer, 0, 2)
	s.during = func() { s.must(s.e.SetGroups(addr(peer), []string{"all", "banned", fmt.Sprint(len(s.ops))})) }
	s.during()
	if len(s.e.lag.waiting) == 0 {
		t.Fatal("the test needs a peer that waits")
	}
	if s.must(s.e.CatchUp()); s.verdict(peer, 0, 2) == allowed {
		t.Error("a pod escapes the administrator's rule while its labels keep changing")
	}
}
