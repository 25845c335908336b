package engine

import (
	"errors"
	"testing"

	"mknet/mknetd/internal/policy"
	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// listCompiler notes each compilation of a list.
type listCompiler struct {
	callLog
	err error
}

func (c *listCompiler) SetList(ep endpoint.Endpoint, _ policy.ListUpdate) (endpoint.Endpoint, api.PolicyChange, error) {
	c.note("compile")
	return ep, api.PolicyChange{}, c.err
}

func TestHostsFollowerRepeatsUntilAllListsHaveTheFile(t *testing.T) {
	st := emptyStore(t)
	ep := addRecord(t, st, endpoint.Endpoint{List: "{}"})
	addRecord(t, st, endpoint.Endpoint{})
	c := &listCompiler{}
	h := &hostsFollower{log: quiet, store: st, attachments: new(keyedLocks[endpoint.Attachment]), policy: c}
	version := new(allowlist.Hosts)
	follow := func(when string, result error, want ...string) {
		t.Helper()
		c.err = result
		if err := h.follow(t.Context(), version); !errors.Is(err, result) {
			t.Errorf("%s: got %v, want %v", when, err, result)
		}
		c.want(t, when, want...)
	}
	follow("the first reading", nil)
	unlock, _ := h.attachments.tryLock(ep.Attachment)
	follow("a locked endpoint", nil)
	unlock()
	follow("an error", errFake, "compile")
	follow("the retry", nil, "compile")
	follow("no change", nil)
	version = new(allowlist.Hosts)
	follow("a file that may be half written", nil)
	follow("its second reading", nil, "compile")
}
