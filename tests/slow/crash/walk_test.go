// Package crash kills mknetd, mk-cni and mk-shim at every crash point (internal/crash). After
// each crash it checks that acknowledged changes have survived, that kernel and records
// agree, that a second repair changes nothing, and that DEL, GC and purge leave nothing.
// TestChurn kills programs at random.
//
// Each program has stories, which are sequences of calls. The first run of a story records
// every visit of a point. Then the story runs once for each visit, until the crash. A few
// private hosts share the visits.
//
//	MKNET_STORIES=1           every visit, not one for each point
//	MKNET_CRASH_STORY=NAME    only this story
//	MKNET_CRASH_ONLY=TEXT     only visits with TEXT in their name
//	MKNET_CRASH_HOSTS=N       number of private hosts; default 2
package crash

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) { netlab.Main(m) }

// Every declared point must be visited by one of these stories.
var stories = []story{life, startUp, purge, plugin, shim}

// workEnv names the folder of a worker: visits.json and outcomes.
const workEnv = "MKNET_CRASH_WORK"

const defaultHosts = 2

// TestEveryCrashPoint walks the points.
func TestEveryCrashPoint(t *testing.T) {
	suite.Target(t, "crash")
	if dir := os.Getenv(workEnv); dir != "" {
		work(t, dir)
		return
	}
	t.Setenv("MKNET_PROGRAMS", crashPrograms(t)) // for the workers too
	walk(t, choose(trace(t, t.TempDir(), hostsWanted(t))))
}

// TestFiveCrashPoints is the short walk of `make test`: one point of each story.
func TestFiveCrashPoints(t *testing.T) {
	t.Setenv("MKNET_PROGRAMS", crashPrograms(t))
	walk(t, []visit{
		{life.name, "serve", "engine.attach-recorded#1"},
		{startUp.name, "serve", "engine.deleting-recorded#1"},
		{purge.name, "purge", "engine.endpoint-purged#1"},
		{plugin.name, "add", "cni.cache-published#1"},
		{shim.name, "run", "shim.next-token-kept#1"},
	})
}

// crashPrograms returns the directory of the programs with crash points.
func crashPrograms(t *testing.T) (dir string) {
	suite.Root(t)
	for _, name := range []string{"mk-cni", "mknetd", "mk-shim", "mk-agent"} {
		dir = filepath.Dir(netlab.Program(t, "crashpoints/"+name))
	}
	return dir
}

func walk(t *testing.T, visits []visit) {
	report(t, visits, share(t, t.TempDir(), visits, hostsWanted(t)))
}

// everyVisit reports whether the walk includes the visits that depend on the machine's speed.
func everyVisit() bool {
	return suite.IsLong() || os.Getenv("MKNET_CRASH_ONLY") != ""
}

// trace plays every story once and returns all visits. It fails if no story visits a
// declared point.
func trace(t *testing.T, dir string, hosts int) []visit {
	t.Helper()
	only := os.Getenv("MKNET_CRASH_STORY")
	var parts [][]visit
	for _, s := range stories {
		if only == "" || s.name == only {
			parts = append(parts, []visit{{Story: s.name}})
		}
	}
	var all []visit
	declared, visited := map[string]bool{}, map[string]bool{}
	for _, o := range play(t, dir, parts, hosts) {
		if !o.clean() {
			t.Fatalf("without a crash: %s", &o)
		}
		for _, p := range o.Declared {
			declared[p] = true
		}
		for _, v := range o.Visits {
			visited[v.point()] = true
		}
		t.Logf("%s: %d visits", o.Visit.Story, len(o.Visits))
		all = append(all, o.Visits...)
	}
	for _, p := range slices.Sorted(maps.Keys(declared)) {
		if !visited[p] && only == "" {
			t.Errorf("crash point %s is declared, but no story visits it", p)
		}
	}
	if len(declared) == 0 {
		t.Fatal("no crash point is declared: the programs were built without the tag crashpoints")
	}
	return all
}

// choose returns all visits, or one for each point: the middle one of those that are the
// first in their process.
func choose(all []visit) []visit {
	only := os.Getenv("MKNET_CRASH_ONLY")
	all = slices.DeleteFunc(all, func(v visit) bool { return !strings.Contains(v.String(), only) })
	if everyVisit() {
		return all
	}
	byPoint := map[string][]visit{}
	var order []string
	for _, v := range all {
		if !v.first() || v.byChance() {
			continue
		}
		key := v.point()
		if len(byPoint[key]) == 0 {
			order = append(order, key)
		}
		byPoint[key] = append(byPoint[key], v)
	}
	var few []visit
	for _, key := range order {
		few = append(few, byPoint[key][len(byPoint[key])/2])
	}
	return few
}

// share gives the visits to private hosts and returns the outcomes.
func share(t *testing.T, dir string, visits []visit, hosts int) []outcome {
	t.Helper()
	parts := make([][]visit, min(hosts, len(visits)))
	for i, v := range visits {
		parts[i%len(parts)] = append(parts[i%len(parts)], v)
	}
	return play(t, dir, parts, hosts)
}

// hostsWanted returns the number of private hosts that work in parallel.
func hostsWanted(t *testing.T) int {
	t.Helper()
	s := os.Getenv("MKNET_CRASH_HOSTS")
	if s == "" {
		return defaultHosts
	}
	n, err := strconv.Atoi(s)
	if err != nil || n < 1 {
		t.Fatalf("MKNET_CRASH_HOSTS=%s: want a number from 1", s)
	}
	return n
}

// report prints every outcome. The test fails for each failed visit, and for each point
// that was not reached at any visit.
func report(t *testing.T, visits []visit, outcomes []outcome) {
	t.Helper()
	passed, failed, missed := 0, len(visits)-len(outcomes), 0 // a dead worker has not reported all of its visits
	reached := map[string]bool{}
	var b strings.Builder
	fmt.Fprintf(&b, "%-84s %s\n", "story, step, point", strings.Join(checkNames[:], " "))
	slices.SortFunc(outcomes, func(a, b outcome) int { return strings.Compare(a.Visit.String(), b.Visit.String()) })
	for _, o := range outcomes {
		reached[o.Visit.point()] = reached[o.Visit.point()] || o.Reached
		switch {
		case o.passed():
			passed++
		case o.clean():
			missed++
		default:
			failed++
		}
		b.WriteString(o.String() + "\n")
	}
	for _, point := range slices.Sorted(maps.Keys(reached)) {
		if !reached[point] {
			failed++
			fmt.Fprintf(&b, "%s: not reached at any visit\n", point)
		}
	}
	if missed > 0 {
		fmt.Fprintf(&b, "%d visits were not reached\n", missed)
	}
	fmt.Fprintf(&b, "%d passed, %d failed", passed, failed)
	t.Log("\n" + b.String())
	if failed > 0 {
		t.Fail()
	}
}
