package lists

import (
	"os"
	"slices"
	"strings"
	"testing"

	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
	"mknet/tests/lab/sample"
)

func TestStoredListsOfEachRelease(t *testing.T) {
	sample.EachWithDenials(t, func(t *testing.T, dir string) {
		files, err := os.ReadDir(dir + "/state/endpoints")
		if err != nil || len(files) < 5 {
			t.Fatalf("the sample has %d records and %v, want at least five", len(files), err)
		}
		all, err := records.Peek(dir + "/state")
		if err != nil || len(all) != len(files) {
			t.Fatalf("got %d records and %v, want %d", len(all), err, len(files))
		}
		for _, ep := range all {
			list, err := Of(ep)
			if err != nil {
				t.Fatal(err)
			}
			stored := dir + "/list.json"
			if err := os.WriteFile(stored, []byte(ep.List), 0o600); err != nil {
				t.Fatal(err)
			}
			var whole requested
			if err := decodeStrictly([]byte(ep.List), &whole); err != nil {
				t.Fatal(err)
			}
			whole.List = list
			sample.WantWhole(t, stored, whole)
			words := list.sum().Entries.Words()
			for word, want := range map[string]bool{
				"own.test":     true,
				"gone.test":    false,
				"!z.wild.test": true,
				"!x.wild.test": ep.ContainerID != "kid",
			} {
				if slices.Contains(words, word) != want {
					t.Errorf("%s has %s: want %t, got %q", ep.PodName(), word, want, words)
				}
			}
		}
	})
}

// Only a port with a check, such as 443, needs its /tcp.
func TestStoredEntriesWithTCPKeepTheirMeaning(t *testing.T) {
	sample.EachWithTCPEntries(t, func(t *testing.T, dir string) {
		all, err := records.Peek(dir + "/state")
		if err != nil || len(all) != 2 {
			t.Fatalf("got %d records and %v, want the pod and the child", len(all), err)
		}
		for _, ep := range all {
			list, err := Of(ep)
			words := list.sum().Entries.Words()
			if err != nil || !slices.Contains(words, "db.test:5432") || !slices.Contains(words, "raw.test:443/tcp") {
				t.Errorf("%s has the entries %q and %v, want db.test:5432 and raw.test:443/tcp", ep.PodName(), words, err)
			}
		}
	})
}

func TestPartsOfBothWritersStayApart(t *testing.T) {
	sample.EachWithTenants(t, func(t *testing.T, dir string) {
		all, err := records.Peek(dir + "/state")
		found := endpoint.Find(all, "tenant")
		if err != nil || len(found) != 1 {
			t.Fatalf("got %d records of the tenant and %v, want one", len(found), err)
		}
		list, err := Of(found[0])
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range []struct{ part, got, want string }{
			{"the runtime's part", words(list.Base()), "!y.wild.test *.wild.test gone.test raw.test:443/tcp"},
			{"the operator's part", strings.Join(list.Operator.Entries.Words(), " "), "!x.wild.test own.test"},
			{"their sum", words(list), "!x.wild.test !y.wild.test *.wild.test own.test raw.test:443/tcp"},
		} {
			if c.got != c.want {
				t.Errorf("%s: got %s, want %s", c.part, c.got, c.want)
			}
		}
	})
}

func TestRecordsOfOlderReleases(t *testing.T) {
	const wildcard = `{"to":[{"domain":"*.a.test"}],"protocol":"tls","ports":[{"port":443}]}`
	const dead = `{"to":[{"domain":"x.a.test","address":"100::1"}],"protocol":"udp","ports":[{"port":53}]}`
	const old = `{"egress":[` + wildcard + `,` + dead + `],"egressDefault":"reject"}`
	l, err := Of(endpoint.Endpoint{Policy: old, BasePolicy: old})
	compiled := string(Text(Compile(l, HostEnv{}).Spec))
	if got := words(l); err != nil || got != "!x.a.test *.a.test" || strings.Contains(compiled, "100::1") {
		t.Errorf("a job of 0.6 with --deny: got %s, %v", got, err)
	}

	l, err = Of(endpoint.Endpoint{Policy: `{"egress":[` + wildcard + `]}`, BasePolicy: old})
	if got := words(l); err != nil || got != "*.a.test" {
		t.Errorf("the same job after policy set: got %s, %v", got, err)
	}
}
