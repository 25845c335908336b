package containers

import (
	"fmt"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/privdir"
)

// linkRecords is an Engine that only finds endpoints.
type linkRecords struct {
	Engine
	all map[endpoint.Attachment]endpoint.Endpoint
}

func (r linkRecords) Find(sel api.Selector) (endpoint.Endpoint, error) {
	ep, ok := r.all[sel.Attachment]
	if !ok {
		return ep, api.Errorf(api.NotFound, "no endpoint")
	}
	return ep, nil
}

func serverWithRecords(t *testing.T) (*Server, map[endpoint.Attachment]endpoint.Endpoint) {
	records := linkRecords{all: map[endpoint.Attachment]endpoint.Endpoint{}}
	return newServer(records, config.Config{StateDir: t.TempDir()}, slog.New(slog.DiscardHandler)), records.all
}

// ofContainer returns a member with the ID e1, so that container stands for an unknown one.
func ofContainer(id string) *member {
	m := allowing("example.org")
	m.ID = "e1"
	m.DockerNetwork = "n1"
	m.Attachment = endpoint.Attachment{Network: "docker-n1", ContainerID: id}
	return &m
}

// recordOf returns the policies that the engine would make of some rights.
func recordOf(r rights) (ep endpoint.Endpoint) {
	if !r.list.IsZero() {
		ep.Policy = lists.Text(lists.Compile(r.list, lists.Place{}).Spec)
		ep.BasePolicy = lists.Text(lists.Compile(r.list.Base(), lists.Place{}).Spec)
		ep.List = r.list.Encode(ep.Policy)
	}
	return ep
}

func wantFirstPolicy(t *testing.T, s *Server, m *member, reaches bool) rights {
	t.Helper()
	r, err := s.rightsLocked(t.Context(), m, []*member{m})
	if own := recordOf(r).Policy; err != nil || own == "" || strings.Contains(string(own), "example.org") != reaches {
		t.Fatalf("%s: got %s, %v; want example.org: %v", m.ContainerID, own, err, reaches)
	}
	return r
}

func TestCutOffContainerStartsClosed(t *testing.T) {
	s, records := serverWithRecords(t)
	cut, unknown := ofContainer("cut"), ofContainer("e1")
	changed := wantFirstPolicy(t, s, unknown, true)
	changed.list.Operator = lists.Edits{Part: closedPart, Replaces: true}

	t.Log("only the record has the change, as after a crash")
	unchanged := override{lifetime: lifetime{t.TempDir()}}
	if err := s.save(overrideFile([]*member{cut}), unchanged, privdir.Unsynced); err != nil {
		t.Fatal(err)
	}
	records[cut.Attachment] = recordOf(changed)
	wantFirstPolicy(t, s, cut, false)
	clear(records)
	s.removeLeftovers()
	wantFirstPolicy(t, s, cut, false)
	wantFirstPolicy(t, s, ofContainer("other"), true)

	t.Log("dockerd tells the ID late")
	waiting := wantFirstPolicy(t, s, unknown, false)
	records[unknown.Attachment] = recordOf(waiting)
	for _, id := range []string{"", "cut", "other"} {
		unknown.LateID = id
		wantFirstPolicy(t, s, unknown, id == "other")
	}
}

func TestDamagedFilesOpenNothing(t *testing.T) {
	for _, name := range []string{"docker-c1" + overrideSuffix, "docker-n1" + listSuffix} {
		s, _ := serverWithRecords(t)
		if err := s.save(name, "damaged", privdir.Unsynced); err != nil {
			t.Fatal(err)
		}
		s.removeLeftovers()
		wantFirstPolicy(t, s, ofContainer("c1"), false)
	}
}

func TestPolicyOutlastsAMissingDisk(t *testing.T) {
	disk := t.TempDir() + "/containers"
	l := lifetime{disk + "/c1"}
	if l.isOver() {
		t.Error("a container on a missing disk counts as removed")
	}
	if err := os.Mkdir(disk, 0o700); err != nil || !l.isOver() {
		t.Errorf("a removed container still counts (%v)", err)
	}
}

func TestFaultyListOptions(t *testing.T) {
	s, _ := serverWithRecords(t)
	for words, n := range map[string]network{
		"true or false":    {Options: map[string]string{"learn": "yes please"}},
		"does not go":      {Options: map[string]string{"learn": "true", "audit": "1"}},
		"internal":         {Options: map[string]string{"audit": "true"}, Internal: true},
		"makes exceptions": {Options: map[string]string{"deny": "example.org"}},
		"option deny":      {Options: map[string]string{"deny": "example.org:http", "allow": "*"}},
	} {
		if err := s.checkList(n, nil); err == nil || !strings.Contains(err.Error(), words) {
			t.Errorf("%v: got %v, want %q", n.Options, err, words)
		}
	}
}

func TestListGrowsToItsLimit(t *testing.T) {
	n := newNamedNetwork("jobs", "docker-n1", "docker-n1", allowing("").Net)
	for round := range 3 {
		edit := api.ListRequest{Action: api.ListAllow}
		for i := range 1000 {
			edit.Entries = append(edit.Entries, fmt.Sprintf("n%d.r%d.example.org", i, round))
		}
		change, err := lists.ReadChange(edit, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		next, _, err := n.edit(change)
		if (err == nil) != (round < 2) {
			t.Fatalf("round %d: %v", round, err)
		}
		n = next
	}
	l, _ := n.list()
	if got := len(n.describe(l).Allow); got != 2000 {
		t.Errorf("the list has %d entries, want 2000", got)
	}
}

// The old policies are those of a network with a.test and b.test. Meanwhile it has lost b.test, and got c.test.
func TestChangesOfOlderReleases(t *testing.T) {
	policyOf := func(list string) endpoint.Policy {
		m := allowing(list)
		r, err := rightsOf(&m, []*member{&m})
		if err != nil {
			t.Fatal(err)
		}
		return recordOf(r).Policy
	}
	for own, want := range map[string]string{
		"a.test b.test":        "a.test c.test localhost:80",
		"a.test b.test x.test": "a.test c.test localhost:80 x.test",
		"b.test x.test":        "c.test localhost:80 x.test",
		"":                     "c.test localhost:80",
	} {
		s, _ := serverWithRecords(t)
		m := ofContainer("c1")
		m.Net.Options = allowing("a.test c.test localhost:80").Net.Options
		old := override{Links: []linkPolicy{{m.Network, policyOf(own), policyOf("a.test b.test")}}}
		if err := s.save(overrideFile([]*member{m}), old, privdir.Unsynced); err != nil {
			t.Fatal(err)
		}
		r, err := s.rightsLocked(t.Context(), m, []*member{m})
		if got := r.list.Describe(); err != nil || strings.Join(got.Allow, " ") != want || got.Mode != api.ListEnforce {
			t.Errorf("with %q: got %v, %v; want %s", own, got, err, want)
		}
	}
}

// A container joins its networks one after the other.
func TestOldChangesOfTwoNetworks(t *testing.T) {
	s, records := serverWithRecords(t)
	first := ofContainer("c1")
	second := ofContainer("c1")
	second.Network = "docker-n2"
	own := func(name string) endpoint.Policy {
		return endpoint.Policy(`{"egress":[{"to":[{"domain":"` + name + `"}],"protocol":"tcp"}]}`)
	}
	old := override{Links: []linkPolicy{{first.Network, own("one.test"), ""}, {second.Network, own("two.test"), ""}}}
	old.EndsWith = t.TempDir()
	if err := s.save(overrideFile([]*member{first}), old, privdir.Unsynced); err != nil {
		t.Fatal(err)
	}
	all := []*member{first, second}
	for range 2 { // the second start finds only the converted file
		clear(records)
		for i, want := range []string{"one.test", "two.test", "one.test"} {
			m := all[i%2]
			r, err := s.rightsLocked(t.Context(), m, all)
			records[m.Attachment] = recordOf(r)
			if got := records[m.Attachment].Policy; err != nil || !strings.Contains(string(got), want) {
				t.Fatalf("%s: got %s, %v; want %s", m.Network, got, err, want)
			}
		}
	}
}
