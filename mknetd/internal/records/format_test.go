package records

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// edited makes a record and replaces texts in its file.
func edited(t *testing.T, oldNew ...string) (dir string, ep endpoint.Endpoint) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "state")
	s := open(t, dir)
	ep = begin(t, s, 0)
	s.Close()
	if err := os.WriteFile(file(dir, ep), []byte(strings.NewReplacer(oldNew...).Replace(content(t, dir, ep))), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir, ep
}

func content(t *testing.T, dir string, ep endpoint.Endpoint) string {
	t.Helper()
	text, err := os.ReadFile(file(dir, ep))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestRecordWithUnknownFieldsOpens(t *testing.T) {
	dir, ep := edited(t, `"mode":`, `"firewall": "nft", "slot": 3, "mode":`)
	got, err := open(t, dir).Get(ep.Generation)
	if err != nil || got.Address != ep.Address {
		t.Errorf("got the address %s and %v, want %s", got.Address, err, ep.Address)
	}
}

func TestUnsupportedRecords(t *testing.T) {
	for want, edit := range map[string][]string{
		`mode "vfio"`:     {`"multikernel"`, `"vfio"`},
		`state "PAUSED"`:  {`"ALLOCATING"`, `"PAUSED"`},
		`access "dns"`:    {`"hostAccess": ""`, `"hostAccess": "dns"`},
		`feature "later"`: {`"mtu": 1400`, `"mtu": {"v4": 1400}, "needs": ["later"]`},
	} {
		t.Run(want, func(t *testing.T) {
			dir, ep := edited(t, edit...)
			before := content(t, dir, ep)
			s := open(t, dir)
			if err := s.Damaged()[ep.Generation]; err == nil || !strings.Contains(err.Error(), want) || len(s.List()) != 0 {
				t.Errorf("got %v and the records %v", err, s.List())
			}
			if _, err := s.Begin(sample(0)); api.CodeOf(err) != api.AlreadyExists {
				t.Errorf("a second endpoint of its attachment: %v", err)
			}
			if _, err := s.MarkReady(ep.Generation); err == nil || content(t, dir, ep) != before {
				t.Errorf("the record was rewritten: %v", err)
			}
			s.Close()
			s, earlier, err := Open(dir, "another")
			if err != nil || len(earlier) != 1 {
				t.Fatalf("after a reboot: released %v, %v", earlier, err)
			}
			s.Close()
		})
	}
}

// Release 0.11 has stored only the texts of a degraded endpoint.
func TestDegradedTextsKeepTheirMeaning(t *testing.T) {
	for name, c := range map[string]struct {
		stored string
		reason endpoint.Reason
		step   string
	}{
		"an outage": {`"probe host: filter FORWARD: -j DROP"`, endpoint.ProbeFailed, "host"},
		"faults":    {`"tun probe (host): missing", "route 10.0.0.2 (host): missing"`, endpoint.UnknownFault, ""},
	} {
		t.Run(name, func(t *testing.T) {
			dir, ep := edited(t, `"mode":`, `"degraded": [`+c.stored+`], "mode":`)
			got, err := open(t, dir).Get(ep.Generation)
			if err != nil || `"`+strings.Join(got.Degraded, `", "`)+`"` != c.stored {
				t.Fatalf("got the texts %q and %v, want %s", got.Degraded, err, c.stored)
			}
			if len(got.DegradedCauses) != len(got.Degraded) || got.DegradedCauses[0].Reason != c.reason {
				t.Errorf("got the causes %v, want %s for each text", got.DegradedCauses, c.reason)
			}
			if got.OutageStep() != c.step || (len(got.Faults()) == 0) != (c.step != "") {
				t.Errorf("got the step %q and the faults %q, want the step %q", got.OutageStep(), got.Faults(), c.step)
			}
		})
	}
}

func TestStoredCausesWinOverTexts(t *testing.T) {
	dir, ep := edited(t, `"mode":`, `"degraded": ["probe x (host): missing"], "degradedCauses": [{"reason": "missing"}], "mode":`)
	got, err := open(t, dir).Get(ep.Generation)
	if err != nil || got.OutageStep() != "" || len(got.DegradedCauses) != 1 {
		t.Errorf("got the causes %v and %v, want only the stored one", got.DegradedCauses, err)
	}
}
