package engine

import (
	"context"
	"errors"
	"testing"

	"mknet/internal/linux/netns"
	"mknet/mknetd/internal/api/lineapi"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// slowProvision runs meanwhile between the two steps of the line protocol's PROVISION.
type slowProvision struct {
	lineapi.Creator
	meanwhile func()
}

func (s slowProvision) Provision(
	ctx context.Context, req api.ProvisionRequest, peer endpoint.Process,
) (api.BindReply, error) {
	defer s.meanwhile()
	return s.Creator.Provision(ctx, req, peer)
}

func TestAbandonedProvisionUndoesOnlyItsOwnWork(t *testing.T) {
	e := kernelEngine(t, func(string, string) {})
	call := func(ctx context.Context, on lineapi.Creator, method string) error {
		var c lineapi.Call
		if err := c.Parse([]byte(`{"version": 1, "request_id": "r", "method": "` + method + `", "endpoint": {"network_name": "n",
			"container_id": "c", "if_name": "mktun0", "sandbox_id": "s", "sandbox_generation": "5d41402abc4b2a76b9719d911017c592"}}`)); err != nil {
			return err
		}
		return c.Do(ctx, on, e, endpoint.Process{})
	}
	for retries := range 2 {
		ctx, hangUp := context.WithCancel(t.Context())
		err := call(ctx, slowProvision{e, func() {
			hangUp()
			for range retries {
				if err := call(t.Context(), e, "PROVISION"); err != nil {
					t.Errorf("the retry: %v", err)
				}
			}
		}}, "PROVISION")
		if !errors.Is(err, context.Canceled) {
			t.Errorf("%d retries: the first call ended with %v, want its caller gone", retries, err)
		}
		owned, err := netns.Owned()
		if left := e.store.List(); err != nil || len(left) != retries || len(owned) != retries {
			t.Errorf("got %d endpoints and %d namespaces (%v), want %d", len(left), len(owned), err, retries)
		}
		if err := call(t.Context(), e, "RELEASE"); err != nil {
			t.Fatal(err)
		}
	}
}
