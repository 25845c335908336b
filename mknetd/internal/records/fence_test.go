package records

import (
	"errors"
	"os"
	"testing"

	"mknet/spec/endpoint"
)

func TestFenceStandsWhileAnEndpointHasAPolicy(t *testing.T) {
	dir := t.TempDir() + "/state"
	s := open(t, dir)
	want := func(stands bool, step string, err error) {
		t.Helper()
		if _, missing := os.Stat(dir + fencePath); err != nil || stands != (missing == nil) {
			t.Fatalf("%s: error %v, fence %v, want one: %t", step, err, missing, stands)
		}
	}
	set := func(gen endpoint.Generation, p endpoint.Policy) error {
		_, err := s.Update(gen, func(ep *endpoint.Endpoint) { ep.SetPolicy(p) })
		return err
	}
	a, b := begin(t, s, 0).Generation, begin(t, s, 1).Generation
	want(false, "no policy", nil)
	want(true, "two policies", errors.Join(set(a, "{}"), set(b, "{}")))
	s.Close()
	s = open(t, dir)
	want(true, "one is removed after a restart", set(a, ""))
	_, err := s.BeginDelete(b)
	want(false, "the other endpoint is deleted", errors.Join(err, s.Finish(b)))
	want(true, "a policy again", set(a, "{}"))
	s.Close()
	s, _, err = Open(dir, "another boot")
	want(false, "a reboot", err)
	s.Close()
}

func TestFenceStandsForGuestsAndUnusableRecords(t *testing.T) {
	for _, edit := range []string{`"mode": "tap"`, `"mode": "netdev"`, `"mode": "later"`, `"needs": ["later"], "mode": "veth"`, "garbage"} {
		dir, ep := edited(t, `"mode": "multikernel"`, edit)
		s := open(t, dir)
		if _, err := os.Stat(dir + fencePath); err != nil {
			t.Errorf("%s: %v", edit, err)
		}
		_, err := s.BeginDelete(ep.Generation)
		if err == nil {
			err = s.Finish(ep.Generation)
		} else {
			err = s.Forget(ep.Generation)
		}
		if _, missing := os.Stat(dir + fencePath); err != nil || missing == nil {
			t.Errorf("%s: the fence stays after the DEL (%v)", edit, err)
		}
	}
}
