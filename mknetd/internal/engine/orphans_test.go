package engine

import (
	"context"
	"errors"
	"testing"

	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// ownedObjects is a host with a veth and rules for each generation.
type ownedObjects struct {
	callLog
	gens      []endpoint.Generation
	removeErr error
}

func (o *ownedObjects) Datapath() *datapath.Datapath { return nil }

func (o *ownedObjects) Owners(context.Context) ([]endpoint.Generation, error) { return o.gens, nil }

func (o *ownedObjects) Owned() (all []links.Owned, _ error) {
	for _, gen := range o.gens {
		all = append(all, links.Owned{Kind: links.KindVeth, Name: gen.HostLink(), Generation: gen})
	}
	return append(all, links.Owned{Kind: links.KindAltName, Name: "mark", Generation: endpoint.NewGeneration()}), nil
}

func (o *ownedObjects) Remove(_ context.Context, gen endpoint.Generation) error {
	o.note(gen.Chain())
	return o.removeErr
}

func (o *ownedObjects) RemoveOwned(_ context.Context, link links.Owned) error {
	o.note(link.Name)
	return nil
}

func TestJanitorKeepsADamagedEndpointUntilItsDel(t *testing.T) {
	stray := endpoint.NewGeneration()
	running := endpoint.NewGeneration()
	withoutLink := endpoint.NewGeneration()
	st := withDamaged{emptyStore(t), map[endpoint.Generation]error{running: errFake, withoutLink: errFake}}
	recorded := addRecord(t, st.Store, endpoint.Endpoint{}).Generation
	owned := &ownedObjects{gens: []endpoint.Generation{recorded, stray, running}}
	j := &janitor{log: quiet, policy: owned, store: st, links: owned, firewall: owned}
	netlab.Must(t, j.clearOrphans(t.Context(), st.List()))
	owned.want(t, "the start", stray.HostLink(), stray.Chain())
	if st.damaged[withoutLink] != nil {
		t.Error("a damaged record without a link stays")
	}
	for _, removeErr := range []error{errFake, nil} {
		owned.removeErr = removeErr
		if _, err := j.deleteDamaged(t.Context(), api.Selector{Generation: running}); !errors.Is(err, removeErr) {
			t.Errorf("the DEL returns %v, want %v", err, removeErr)
		}
		owned.want(t, "the DEL", running.HostLink(), running.Chain())
	}
	_, err := j.deleteDamaged(t.Context(), api.Selector{Generation: running})
	netlab.Must(t, err)
	owned.want(t, "a repeated DEL")
}
