package migrate

import (
	"reflect"
	"slices"
	"testing"

	"mknet/mknetd/internal/policy/policydir"
	"mknet/mknetd/internal/records"
	"mknet/spec/api"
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

func TestFinalTotalsOfEachRelease(t *testing.T) {
	sample.EachWithTenants(t, func(t *testing.T, dir string) {
		st, _, err := records.Open(dir+"/state", bootOfRecords(dir))
		if err != nil {
			t.Fatal(err)
		}
		defer st.Close()
		file := dir + "/state/bills.jsonl" // it has one line
		bill, _ := st.Bills().Find(api.Selector{Generation: decoded[records.Bill](file).Generation})
		sample.WantWhole(t, file, bill)
		if bill.ContainerID != "deleted" || bill.Traffic.SentBytes < 20_000 || bill.Traffic.ReceivedBytes < 30_000 {
			t.Errorf("got %+v, want at least 20 kB sent and 30 kB received by the deleted pod", bill)
		}
	})
}

// bootOfRecords is like bootOf, for a sample without a queued DEL.
func bootOfRecords(dir string) string { return must(records.Peek(dir + "/state"))[0].Namespace.BootID }
