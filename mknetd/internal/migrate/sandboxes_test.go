package migrate

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/policy/policydir"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/tests/lab/sample"
)

// Records with IPv6, base policies and tls rules keep their meaning.
func TestSandboxesOfEachRelease(t *testing.T) {
	sample.EachWithSandboxes(t, func(t *testing.T, dir string) {
		st, rules := start(t, dir, bootOfRecords(dir))
		var names []string
		for _, ep := range st.List() {
			name := ep.ContainerID
			names = append(names, name)
			base, own := must(policy.ParseOwn([]byte(ep.BasePolicy))), must(policy.ParseOwn([]byte(ep.Policy)))
			if !ep.DualStack() || base.Spec.Egress[0].Protocol.String() != "tls" || reflect.DeepEqual(base, own) == (name == "changed") {
				t.Errorf("%s has %v, the base policy %s and the policy %s", name, ep.IPv6, ep.BasePolicy, ep.Policy)
			}
		}
		if slices.Sort(names); !slices.Equal(names, []string{"changed", "clone", "multikernel", "tap", "veth"}) {
			t.Errorf("the endpoints are %q", names)
		}
		wantPolicies(t, rules, 2)
		for _, r := range must(rules.Reload()) {
			if r.Action != policydir.Unchanged {
				t.Errorf("the directory differs from the stored set: %v", r)
			}
		}
	})
}

// So do the records of a confined child, a job and containers.
func TestWorkloadsOfEachRelease(t *testing.T) {
	sample.EachWithWorkloads(t, func(t *testing.T, dir string) {
		st, _ := start(t, dir, bootOfRecords(dir))
		for _, name := range []string{"kid", "job", "docker-box", "podman-box"} {
			found := endpoint.Find(st.List(), name)
			if len(found) != 1 {
				t.Fatalf("%d endpoints have the name %s", len(found), name)
			}
			ep := found[0]
			if own := must(policy.ParseOwn([]byte(ep.Policy))); own.Spec.EgressDefault != policy.Reject {
				t.Errorf("%s has the policy %s", name, ep.Policy)
			}
		}
	})
}

func TestChildOfEachReleaseFollowsTheHostsDNS(t *testing.T) {
	sample.EachWithChangedLists(t, func(t *testing.T, dir string) {
		st, _ := start(t, dir, bootOfRecords(dir))
		if kid := endpoint.Find(st.List(), "kid"); len(kid) != 1 || kid[0].BaseDNS == nil {
			t.Errorf("got %+v, want one child with baseDNS", kid)
		}
	})
}

// Release 0.5 has stored no baseDNS.
func TestChildWithoutServersFollowsTheHostsDNS(t *testing.T) {
	for servers, follows := range map[string]bool{"": true, "192.0.2.53": false} {
		ep := endpoint.Endpoint{Mode: endpoint.Multikernel}
		ep.DNS = endpoint.DNS{Nameservers: strings.Fields(servers), Search: []string{"example.org"}}
		convertRecord(&ep)
		if (ep.BaseDNS != nil) != follows || (follows && ep.BaseDNS.Search[0] != "example.org") {
			t.Errorf("with the servers %q: got the baseDNS %+v", servers, ep.BaseDNS)
		}
	}
}

// A copy of a record's policy must not open a denied name. Release 0.7 has kept the denials only in the list.
func TestPoliciesOfEachReleaseHaveTheirDenials(t *testing.T) {
	sample.EachWithDenials(t, func(t *testing.T, dir string) {
		stored := must(records.Peek(dir + "/state"))
		st, _ := start(t, dir, bootOfRecords(dir))
		for _, was := range stored {
			before := must(lists.PartOf(was.Policy))
			after := must(lists.PartOf(must(st.Get(was.Generation)).Policy))
			if !slices.Contains(after.Entries.Words(), "!z.wild.test") || !reflect.DeepEqual(after.Policy, before.Policy) {
				t.Errorf("%s had %+v, and has %+v", was.PodName(), before, after)
			}
		}
	})
}

func TestTotalsAndLimitsOfEachRelease(t *testing.T) {
	sample.EachWithUsage(t, func(t *testing.T, dir string) {
		st, _, err := records.Open(dir+"/state", bootOfRecords(dir))
		if err != nil {
			t.Fatal(err)
		}
		defer st.Close()
		if len(st.List()) != 2 {
			t.Fatalf("got %d records, want the pod and the child", len(st.List()))
		}
		for _, ep := range st.List() {
			if total := st.SavedUsage().Totals[ep.Generation]; total.SentBytes < 20_000 || total.ReceivedBytes < 30_000 {
				t.Errorf("%s has the totals %+v, want at least 20 kB sent and 30 kB received", ep.PodName(), total)
			}
			if limit := ep.Bandwidth; limit.IngressRate != 80_000_000 || limit.EgressRate != 40_000_000 {
				t.Errorf("%s has the limit %+v, want 80 and 40 Mbit/s", ep.PodName(), limit)
			}
		}
	})
}

// bootOfRecords is like bootOf, for a sample without a queued DEL.
func bootOfRecords(dir string) string { return must(records.Peek(dir + "/state"))[0].Namespace.BootID }
