package crash

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// The four checks after each crash, as ARCHITECTURE.md promises them.
const (
	acknowledged = iota // acknowledged changes have survived
	agree               // kernel and records agree
	again               // a second repair changes nothing
	clean               // nothing is left after DEL, GC or purge
	numChecks
)

var checkNames = [numChecks]string{"acknowledged", "kernel=records", "again", "clean"}

// story is a sequence of calls on a node, in which a test can kill one program.
type story struct {
	name string // the program, and the kind of calls
	// play runs the story on a node without mknetd, until the crash or to its end. Then it
	// makes the four checks and cleans up.
	play func(t *testing.T, n *node.Node, v *victim, o *outcome)
}

// visit is one visit of a crash point by one process of a story.
type visit struct {
	Story, Step string // step of the story that starts the process
	Point       string // with the number of the visit: "engine.object-made/02-veth-host#3"
}

func (v visit) String() string { return v.Story + " " + v.Step + " " + v.Point }

// point returns the declared name: without the step of a family and the number.
func (v visit) point() string {
	name, _, _ := strings.Cut(v.Point, "#")
	name, _, _ = strings.Cut(name, "/")
	return name
}

// first reports whether it is the process's first visit of the point.
func (v visit) first() bool { return strings.HasSuffix(v.Point, "#1") }

// byChance reports whether only some runs make the visit. Purge goes by generations, which are
// random, so the endpoint with the default route may be the last one and have no heir.
func (v visit) byChance() bool { return v.Step == "purge" && v.point() == "engine.heir-recorded" }

// victim tells each process of a story to record its visits, or to die at one of them.
type victim struct {
	at    *visit // nil: record
	dir   string // for the records
	steps []string
	armed bool // the step of at has begun
}

// env returns the environment for the process of a step.
func (v *victim) env(step string) []string {
	switch {
	case v.at == nil:
		v.steps = append(v.steps, step)
		return []string{"MKNET_CRASH_TRACE=" + filepath.Join(v.dir, step)}
	case v.at.Step == step || v.armed:
		// The speed decides which call visits a point: mk-cni queues a slow DEL. So a later
		// call dies, if this one does not.
		v.armed = true
		return []string{"MKNET_CRASH=" + v.at.Point}
	}
	return nil
}

// records returns the recorded visits in their order, and all declared points.
func (v *victim) records(t *testing.T, story string) (visits []visit, declared []string) {
	t.Helper()
	for _, step := range v.steps {
		text, err := os.ReadFile(filepath.Join(v.dir, step))
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			line = strings.TrimSpace(line)
			if strings.Contains(line, "#") {
				visits = append(visits, visit{Story: story, Step: step, Point: line})
			} else {
				declared = append(declared, line)
			}
		}
	}
	return visits, declared
}

// outcome is the result of one visit.
type outcome struct {
	Visit    visit
	Reached  bool // the process died there
	Problems [numChecks][]string

	// Only for a story without a crash: the recorded visits and points.
	Visits   []visit  `json:",omitempty"`
	Declared []string `json:",omitempty"`
}

func (o *outcome) fault(check int, format string, args ...any) {
	o.Problems[check] = append(o.Problems[check], fmt.Sprintf(format, args...))
}

// clean reports whether all checks succeeded.
func (o *outcome) clean() bool {
	return !slices.ContainsFunc(o.Problems[:], func(p []string) bool { return len(p) > 0 })
}

// passed reports whether the process died at the point, and all checks succeeded.
func (o *outcome) passed() bool { return o.Reached && o.clean() }

func (o *outcome) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%-84s", o.Visit)
	for i, problems := range o.Problems {
		word := "ok"
		switch {
		case len(problems) > 0:
			word = "FAIL"
		case !o.Reached:
			word = "-"
		}
		fmt.Fprintf(&b, " %-*s", len(checkNames[i]), word)
	}
	if !o.Reached {
		b.WriteString(" not reached")
	}
	for i, problems := range o.Problems {
		for _, p := range problems {
			fmt.Fprintf(&b, "\n    %s: %s", checkNames[i], p)
		}
	}
	return b.String()
}

// keep appends the outcome to a file, as one line of JSON.
func (o *outcome) keep(t *testing.T, path string) {
	t.Helper()
	line, err := json.Marshal(o)
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.Write(append(line, '\n')); err != nil {
		t.Fatal(err)
	}
}

// judge ends every story: it starts mknetd again if needed, and makes the checks that do
// not depend on the story. alive are the endpoints that must exist. end deletes everything
// that the node still has.
func judge(t *testing.T, n *node.Node, o *outcome, alive []endpoint.Generation, end func()) {
	t.Helper()
	healthy(t, n, o, alive)
	compare(t, n, o, agree)

	before := state(t, n)
	n.Kill(t)
	n.Start(t)
	if after := state(t, n); after != before {
		o.fault(again, "a second reconciliation changed something: %s", difference(before, after))
	}
	healthy(t, n, o, alive)

	end()
	compare(t, n, o, clean)
	for _, ep := range n.List(t) {
		o.fault(clean, "endpoint %s (%s) is left, %s", ep.Generation, ep.Attachment, ep.State)
	}
	n.DoctorSilent(t)
	n.Stop(t)
	reset(t, n)
}

// healthy checks that the acknowledged endpoints exist without faults.
func healthy(t *testing.T, n *node.Node, o *outcome, alive []endpoint.Generation) {
	t.Helper()
	have := map[endpoint.Generation]endpoint.Endpoint{}
	for _, ep := range n.List(t) {
		have[ep.Generation] = ep
		if ep.State == endpoint.Ready && len(ep.Degraded) > 0 {
			o.fault(agree, "endpoint %s came back degraded: %v", ep.Generation, ep.Degraded)
		}
	}
	for _, gen := range alive {
		if ep, ok := have[gen]; !ok || ep.State != endpoint.Ready {
			o.fault(acknowledged, "endpoint %s was acknowledged and is gone (state %q)", gen, ep.State)
		}
	}
}

// compare records the first differences between kernel and records.
func compare(t *testing.T, n *node.Node, o *outcome, check int) {
	t.Helper()
	for _, d := range n.Differences(t) {
		o.fault(check, "differs from its record: %s", d)
	}
}

// reset removes the files of a node without endpoints, so that the next story begins on a
// fresh node. The shared chains stay, because they cost a second.
func reset(t *testing.T, n *node.Node) {
	t.Helper()
	for _, dir := range []string{n.Dir + "/state", n.Dir + "/cache", n.DeferredDir} {
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
	}
}

// state returns all kernel objects and records of mknet as text.
func state(t *testing.T, n *node.Node) string {
	t.Helper()
	var out []string
	for _, ep := range n.List(t) {
		out = append(out, fmt.Sprintf("%s %s %s %v %v %v", ep.Generation, ep.State, ep.Address, ep.Binding, ep.DeleteRequested, ep.Degraded))
	}
	for _, cmd := range [][]string{{"ip", "-o", "link"}, {"ip", "-4", "route", "show", "table", "all"}, {"ip", "-6", "route", "show", "table", "all", "proto", "109"}, {"iptables-save"}, {"ip6tables-save"}} {
		for line := range strings.Lines(netlab.Run(t, cmd[0], cmd[1:]...)) {
			if !strings.HasPrefix(line, "#") && !strings.HasPrefix(line, ":") {
				out = append(out, strings.TrimSpace(line))
			}
		}
	}
	return strings.Join(out, "\n")
}

// difference returns the lines that are only in one of two texts.
func difference(before, after string) string {
	var out []string
	b, a := strings.Split(before, "\n"), strings.Split(after, "\n")
	for _, line := range b {
		if !slices.Contains(a, line) {
			out = append(out, "- "+line)
		}
	}
	for _, line := range a {
		if !slices.Contains(b, line) {
			out = append(out, "+ "+line)
		}
	}
	return strconv.Itoa(len(out)) + " lines\n" + strings.Join(out, "\n")
}
