package records

import (
	"errors"
	"os"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

func confine(ep *endpoint.Endpoint) { ep.SetPolicy("{}") }

// blockFile replaces a file with a directory that the store can neither replace nor remove.
func blockFile(t *testing.T, path string) {
	netlab.Must(t, errors.Join(os.Remove(path), os.MkdirAll(path+"/entry", 0o700)))
}

func TestNoPolicyIsStoredWithoutTheFence(t *testing.T) {
	dir := t.TempDir() + "/state"
	s := open(t, dir)
	ep := begin(t, s, 0)
	netlab.Must(t, os.WriteFile(dir+"/addresses", nil, 0o600))
	if _, err := s.Update(ep.Generation, confine); err == nil {
		t.Error("Update succeeds without a fence")
	}
	s.Close()
	if got, err := open(t, dir).Get(ep.Generation); err != nil || got.Policy != "" {
		t.Errorf("the file has the policy %q (%v), want none", got.Policy, err)
	}
}

func TestFenceAndReadersFollowTheDisk(t *testing.T) {
	dir := t.TempDir() + "/state"
	s := open(t, dir)
	gen := begin(t, s, 0).Generation
	_, err := s.Update(gen, confine)
	netlab.Must(t, err)
	ep, err := s.BeginDelete(gen)
	netlab.Must(t, err)
	blockFile(t, file(dir, ep))
	wantUnchanged := func(call string, err error) {
		_, fence := os.Stat(dir + fencePath)
		got, _ := s.Get(gen)
		if err == nil || fence != nil || got.Policy == "" {
			t.Errorf("%s: error %v, fence %v, policy %q; want an error and no change", call, err, fence, got.Policy)
		}
	}
	_, err = s.Update(gen, func(ep *endpoint.Endpoint) { ep.SetPolicy("") })
	wantUnchanged("Update", err)
	wantUnchanged("Finish", s.Finish(gen))
}

func TestRememberedChangeReachesTheDisk(t *testing.T) {
	dir := t.TempDir() + "/state"
	s := open(t, dir)
	gen := begin(t, s, 0).Generation
	_, err := s.Remember(gen, confine)
	netlab.Must(t, err)
	netlab.Must(t, os.WriteFile(dir+"/addresses", nil, 0o600))
	if _, err := s.Restore(gen); err == nil {
		t.Error("Restore succeeds without a fence")
	}
	netlab.Must(t, os.Remove(dir+"/addresses"))
	_, err = s.Restore(gen)
	netlab.Must(t, err)
	s.Close()
	if got, err := open(t, dir).Get(gen); err != nil || got.Policy == "" {
		t.Errorf("the second Restore has not written the policy (%v)", err)
	}
}
