package migrate

import (
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"mknet/mknetd/internal/policy/policydir"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/tests/slow/compat/sample"
)

// Records with IPv6, base policies and tls rules open with every field.
func TestSandboxesOfEachRelease(t *testing.T) {
	sample.EachWithSandboxes(t, func(t *testing.T, dir string) {
		stored, bootID := map[string]any{}, ""
		for _, path := range must(filepath.Glob(dir + "/state/endpoints/*.json")) {
			text := must(os.ReadFile(path))
			ep := decode[endpoint.Endpoint](text)
			stored[ep.ContainerID], bootID = decode[any](text), ep.Namespace.BootID
		}
		st, rules := start(t, dir, bootID)
		var names []string
		for _, ep := range st.List() {
			name := ep.ContainerID
			names = append(names, name)
			if now := must(json.Marshal(ep)); !hasAll(decode[any](now), stored[name]) {
				t.Errorf("%s was stored as %v, and is %s", name, stored[name], now)
			}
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

func decode[T any](text []byte) (v T) {
	must(0, json.Unmarshal(text, &v))
	return v
}

// hasAll compares two JSON values. The objects of got may have more keys.
func hasAll(got, want any) bool {
	object, is := want.(map[string]any)
	if !is {
		return reflect.DeepEqual(got, want)
	}
	have, _ := got.(map[string]any)
	for key, value := range object {
		if !hasAll(have[key], value) {
			return false
		}
	}
	return true
}
