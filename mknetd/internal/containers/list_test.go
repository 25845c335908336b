package containers

import (
	"fmt"
	"log/slog"
	"os"
	"strings"
	"testing"

	"mknet/mknetd/internal/config"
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

func wantFirstPolicy(t *testing.T, s *Server, m *member, reaches bool) rights {
	t.Helper()
	r, err := s.rightsLocked(t.Context(), m, []*member{m})
	if err != nil || r.own == "" || strings.Contains(string(r.own), "example.org") != reaches {
		t.Fatalf("%s: got %s, %v; want example.org: %v", m.ContainerID, r.own, err, reaches)
	}
	return r
}

func TestCutOffContainerStartsClosed(t *testing.T) {
	s, records := serverWithRecords(t)
	cut, unknown := ofContainer("cut"), ofContainer("e1")
	base := wantFirstPolicy(t, s, unknown, true).policy

	t.Log("only the record has the change, as after a crash")
	unchanged := override{lifetime: lifetime{t.TempDir()}}
	if err := s.save(overrideFile([]*member{cut}), unchanged, privdir.Unsynced); err != nil {
		t.Fatal(err)
	}
	records[cut.Attachment] = endpoint.Endpoint{Policy: closed, BasePolicy: base}
	wantFirstPolicy(t, s, cut, false)
	clear(records)
	s.removeLeftovers()
	wantFirstPolicy(t, s, cut, false)
	wantFirstPolicy(t, s, ofContainer("other"), true)

	t.Log("dockerd tells the ID late")
	waiting := wantFirstPolicy(t, s, unknown, false)
	records[unknown.Attachment] = endpoint.Endpoint{Policy: waiting.own, BasePolicy: waiting.policy}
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
		"without a port":   {Options: map[string]string{"deny": "example.org:80", "allow": "*"}},
		"keeps it closed":  {Options: map[string]string{"deny": "*.example.org", "allow": "a.example.org"}},
	} {
		if err := s.checkList(n, nil); err == nil || !strings.Contains(err.Error(), words) {
			t.Errorf("%v: got %v, want %q", n.Options, err, words)
		}
	}
}

func TestListGrowsToItsLimit(t *testing.T) {
	n := newNamedNetwork("jobs", "docker-n1", "docker-n1", allowing("").Net)
	for round := range 3 {
		edit := listEdit{NetworkListRequest: api.NetworkListRequest{Action: api.ListAllow}}
		for i := range 1000 {
			edit.Entries = append(edit.Entries, fmt.Sprintf("n%d.r%d.example.org", i, round))
		}
		next, err := edit.apply(n)
		if (err == nil) != (round < 2) {
			t.Fatalf("round %d: %v", round, err)
		}
		n = next
	}
	if got := len(n.describe().Allow); got != 2000 {
		t.Errorf("the list has %d entries, want 2000", got)
	}
}
