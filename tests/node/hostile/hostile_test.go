// Package hostile tests the guards with generated packets, and lets real servers judge.
//
// TestHostileGuest plays one story for each seed: moves of TCP (story_test.go), whose packets wear
// disguises (disguises_test.go). If a new trick becomes known, add the general move that is missing,
// not its packets. TestHonestClients shows that the guards cost no honest connection.
//
// MKNET_SEED is the first seed, and MKNET_STORIES their number. Without them `make test` always plays
// the same stories, and `make bench` many new ones. MKNET_HOARDERS is the number of further stories
// with older SYN cookies (hoard_test.go). They depend on the server's secret too, so a seed may need several runs.
package hostile

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
	"mknet/tests/lab/suite"
)

// setting returns a variable's number, or the default of `make test` or `make bench`.
func setting(t *testing.T, name string, short, long uint64) uint64 {
	if text := os.Getenv(name); text != "" {
		n, err := strconv.ParseUint(text, 10, 63)
		if err != nil {
			t.Fatalf("%s is %q, want a number", name, text)
		}
		return n
	}
	if os.Getenv("MKNET_FLOODS") != "" {
		return long
	}
	return short
}

func firstSeed(t *testing.T) uint64 { return setting(t, "MKNET_SEED", 0, rand.Uint64N(1e12)) }

// storiesOfGuest is so small that a guest does not use up its shares of handshakes and fragments.
// Beyond them mknet would drop its packets unread.
const storiesOfGuest = 500

func TestHostileGuest(t *testing.T) {
	suite.Quick(t)
	first := firstSeed(t)
	count := setting(t, "MKNET_STORIES", 250, 10_000)
	t.Logf("%d stories from seed %d", count, first)
	l, kinds := newLab(t), node.Kinds()
	// These come first, because they need ports on which the server has no unfinished handshake.
	t.Run("hoarders", func(t *testing.T) { l.playHoarders(t, first, setting(t, "MKNET_HOARDERS", 60, 400)) })
	t.Run("halves", l.playHalves)
	end, step := first+count, uint64(len(kinds))
	found := findings{}
	for round := first; round < end; round += step * storiesOfGuest {
		for from := round; from < min(round+step, end); from++ {
			// Kind and policy follow from the seed alone, so that it can be played again by itself.
			t.Run(kinds[from%step], func(t *testing.T) {
				g := l.boot(t, kinds[from%step], nil)
				for i, egressDefault := range []string{"deny", "reject"} {
					g.confine(egressDefault)
					for seed := from; seed < min(from+step*storiesOfGuest, end); seed += step {
						if seed/step%2 == uint64(i) {
							s := g.newStory(seed)
							g.mustFail(s, s.play, found)
						}
					}
				}
				g.mustBeServed()
			})
		}
	}
	found.report(t, count)
}

// Linux changes its cookies each minute, and takes the old ones for one more. So here all stories
// begin with a SYN, and share one pause until that change.
func TestPatientGuest(t *testing.T) {
	suite.Slow(t)
	first, count := firstSeed(t), min(setting(t, "MKNET_STORIES", 2000, 2000), 4000) // more would outlast the cookies
	g, found := newLab(t).boot(t, "veth", nil), findings{}
	g.confine("deny")
	cookie := func(s *story) uint32 {
		g.keepResolved()
		s.meet(temper{cookies: true})
		return s.sample(0).ack
	}
	var stories []*story
	for i := range count {
		stories = append(stories, g.newStory(first+i))
		cookie(stories[i])
	}
	clock := g.newStory(first + count)
	for old := cookie(clock); cookie(clock) == old; {
		time.Sleep(200 * time.Millisecond)
	}
	for _, s := range stories {
		s.tell("wait until the server has new cookies")
		s.oldCookie = true
		g.mustFail(s, s.play, found)
	}
	g.mustBeServed()
	found.report(t, count)
}

func (g *guest) confine(egressDefault string) {
	markers := fmt.Sprintf("{to: [{cidr: 0.0.0.0/0}, {cidr: '::/0'}], protocol: udp, ports: [{port: %d}]}", markerPort)
	g.Allow(g.t, g.workload, egressDefault, sites.Rule("tls", goodName), markers)
}

// findings has the seeds for each kind of breach.
type findings map[string][]uint64

func (found findings) report(t *testing.T, count uint64) {
	for breach, seeds := range found {
		t.Errorf("%s in %d of %d stories: %v", breach, len(seeds), count, seeds[:min(len(seeds), 30)])
	}
}

// mustFail plays a story. It prints only the first one for each kind of breach.
func (g *guest) mustFail(s *story, play func(), found findings) {
	g.keepResolved()
	test, _, _ := strings.Cut(g.t.Name(), "/")
	play()
	for _, breach := range s.breaches {
		breach = fmt.Sprintf("%s (%s, SYN cookies: %v)", breach, s.family, g.server.cookies)
		g.t.Logf("seed %d: %s", s.seed, breach)
		if found[breach] = append(found[breach], s.seed); len(found[breach]) == 1 {
			g.t.Errorf("%s. To play it again:\nMKNET_SEED=%d MKNET_STORIES=1 go test -run '%s$' ./tests/node/hostile\n%s", breach, s.seed, test, s)
		}
	}
}

// mustBeServed shows that the stories have met the guards, and not an endpoint that is cut off.
func (g *guest) mustBeServed() {
	g.keepResolved()
	for _, f := range netlab.Families {
		s, before := g.newStory(0), g.server.greeted
		s.family, s.port = f, firstGuestPort-1
		s.meet(temper{})
		s.knock(0)
		s.post(s.segment(ack, s.now, g.good), false)
		s.await("the allowed hello", func() bool { return g.server.greeted > before })
	}
	g.server.restart(g.t, temper{})
}

// knock sends a plain SYN, which must get its reply.
func (s *story) knock(seq uint32) {
	before := len(s.starts)
	s.post(s.segment(syn, numbers{seq: seq}, nil), false)
	s.await("a SYN-ACK", func() bool { return len(s.starts) > before })
}

// await allows for a marker that has overtaken a packet on another CPU.
func (s *story) await(what string, arrived func() bool) {
	netlab.Eventually(s.t, node.Patience, func() error {
		if s.listen(); !arrived() {
			return fmt.Errorf("%s does not arrive %v:\n%s", what, s.breaches, s)
		}
		return nil
	})
}

// This is the control: each judge notices a breach, and disguised packets are still valid.
func TestHostileGuestWinsWithoutPolicy(t *testing.T) {
	g := newLab(t).boot(t, "tap", node.Keys{"hostAccess": "allow"})
	var seed uint64
	wins := func(breach string, with disguise, move func(*story)) {
		for range 500 {
			seed++
			s := g.newStory(seed)
			s.disguises = []disguise{with}
			s.meet(temper{cookies: s.oneIn(2)})
			if move(s); s.disguised && slices.Contains(s.breaches, breach) {
				return
			}
		}
		t.Errorf("with the disguise %q it is never true that %s", with.name, breach)
	}
	for _, d := range disguises {
		if d.name == "loss" || d.name == "misplaced checksum" {
			continue // the host drops these without a policy too
		}
		wins(forbiddenHello, d, func(s *story) { s.connect(); s.attempt() })
		for _, w := range g.watches {
			wins(w.breach, d, func(s *story) { s.send(s.toClosedPort(), true) })
		}
	}
}
