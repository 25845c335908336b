package cli

import (
	"context"
	"io"
	"os"
	"sync/atomic"
	"testing"

	"mknet/mknetd/internal/api"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// slowEngine refuses its first ADDs.
type slowEngine struct {
	api.Engine
	code           specapi.Code
	refusals, adds atomic.Int32
}

func (e *slowEngine) Create(_ context.Context, req specapi.CreateRequest, _ *os.File, _ endpoint.Process) (endpoint.Endpoint, error) {
	if e.adds.Add(1) <= e.refusals.Load() {
		return endpoint.Endpoint{}, specapi.Errorf(e.code, "not now")
	}
	ep := sample("aa000000000000000000000000000001", endpoint.Ready)
	ep.Attachment, ep.Policy = req.Attachment, req.BasePolicy
	return ep, nil
}

func (e *slowEngine) ChangeOwnPolicy(context.Context, endpoint.Generation, func(endpoint.Endpoint) (endpoint.Policy, error), endpoint.Process) (specapi.PolicyChange, error) {
	return specapi.PolicyChange{}, nil
}

func TestRunWaitsForASlowHost(t *testing.T) {
	for _, c := range []struct {
		code           specapi.Code
		refusals, adds int32
	}{{specapi.Unavailable, 2, 3}, {specapi.Unavailable, 100, runTries}, {specapi.InvalidArgument, 100, 1}} {
		e := &slowEngine{code: c.code}
		e.refusals.Store(c.refusals)
		flags := started(t, &daemon{Engine: e})
		caller, err := client.New(flags[len(flags)-1])
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { caller.Close() })
		req, err := runFlags{}.request(policy.SecurityGroupSpec{EgressDefault: policy.Reject})
		if err != nil {
			t.Fatal(err)
		}
		req.NetnsPath = "/run/netns/job"
		_, err = (&Program{Stderr: io.Discard}).connect(t.Context(), caller, req, nil)
		if succeeds := c.adds > c.refusals; e.adds.Load() != c.adds || succeeds != (err == nil) {
			t.Errorf("%+v: %d ADDs, %v", c, e.adds.Load(), err)
		}
	}
}
