package members

import (
	"log/slog"
	"strings"
	"testing"

	"mknet/internal/linux/privdir"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/optional/containers/store"
	"mknet/mknetd/internal/optional/containers/wanted"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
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

func keeperWithRecords(t *testing.T) (*Keeper, map[endpoint.Attachment]endpoint.Endpoint) {
	records := linkRecords{all: map[endpoint.Attachment]endpoint.Endpoint{}}
	log := slog.New(slog.DiscardHandler)
	return New(records, store.New(t.TempDir(), log), config.Config{}, log), records.all
}

// ofContainer returns a member with the ID e1, so that container stands for an unknown one.
func ofContainer(id string) *wanted.Member {
	m := allowing("example.org")
	m.ID = "e1"
	m.DockerNetwork = "n1"
	m.Attachment = endpoint.Attachment{Network: "docker-n1", ContainerID: id}
	return &m
}

func wantFirstPolicy(t *testing.T, s *Keeper, m *wanted.Member, reaches bool) wanted.Rights {
	t.Helper()
	r, err := s.rightsLocked(t.Context(), m, []*wanted.Member{m})
	if own := recordOf(r).Policy; err != nil || own == "" || strings.Contains(string(own), "example.org") != reaches {
		t.Fatalf("%s: got %s, %v; want example.org: %v", m.ContainerID, own, err, reaches)
	}
	return r
}

func TestCutOffContainerStartsClosed(t *testing.T) {
	s, records := keeperWithRecords(t)
	cut := ofContainer("cut")
	unknown := ofContainer("e1")
	changed := wantFirstPolicy(t, s, unknown, true)
	changed.List.Operator = lists.Edits{
		Part:     lists.Part{Policy: &lists.Document{EgressDefault: policy.Reject}},
		Replaces: true,
	}

	t.Log("only the record has the change, as after a crash")
	unchanged := wanted.Override{Lifetime: wanted.Lifetime{EndsWith: t.TempDir()}}
	if err := s.store.Save(store.OverrideFile([]*wanted.Member{cut}), unchanged, privdir.Unsynced); err != nil {
		t.Fatal(err)
	}
	records[cut.Attachment] = recordOf(changed)
	wantFirstPolicy(t, s, cut, false)
	clear(records)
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
	for _, name := range []string{"docker-c1" + store.OverrideSuffix, "docker-n1" + store.ListSuffix} {
		s, _ := keeperWithRecords(t)
		if err := s.store.Save(name, "damaged", privdir.Unsynced); err != nil {
			t.Fatal(err)
		}
		wantFirstPolicy(t, s, ofContainer("c1"), false)
	}
}

func allowing(list string) wanted.Member {
	return wanted.Member{Net: wanted.Network{Options: map[string]string{"allow": list}}}
}

// recordOf returns the policies that the engine would make of some rights.
func recordOf(r wanted.Rights) (ep endpoint.Endpoint) {
	if !r.List.IsZero() {
		ep.Policy = lists.Text(lists.Compile(r.List, lists.HostEnv{}).Spec)
		ep.BasePolicy = lists.Text(lists.Compile(r.List.Base(), lists.HostEnv{}).Spec)
		ep.List = r.List.Encode()
	}
	return ep
}
