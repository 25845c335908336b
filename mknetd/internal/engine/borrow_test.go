package engine

import (
	"context"
	"fmt"
	"maps"
	"runtime"
	"sync"
	"testing"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// markedDevices has the borrowers' marks on the host's devices.
type markedDevices map[endpoint.Generation]endpoint.Device

func (m markedDevices) Lent() (map[endpoint.Generation]endpoint.Device, error) {
	return maps.Clone(m), nil
}

func (m markedDevices) Borrowers(d endpoint.Device) (marks []endpoint.Generation, _ error) {
	runtime.Gosched() // another ADD may run during a call of the kernel
	for gen, marked := range m {
		if marked.Index == d.Index {
			marks = append(marks, gen)
		}
	}
	return marks, nil
}

func (m markedDevices) GiveBack(_ context.Context, gen endpoint.Generation) (string, error) {
	delete(m, gen)
	return "closed", nil
}

func TestLenderGivesEachDeviceToOneOfManyAdds(t *testing.T) {
	l := &lender{store: emptyStore(t), links: markedDevices{}}
	var adds sync.WaitGroup
	for i := range 16 {
		adds.Go(func() {
			if _, err := l.beginBorrower(named(endpoint.Endpoint{Device: endpoint.Device{Index: 1 + i%2}})); err != nil {
				wantCode(t, "a later ADD", err, api.AlreadyExists)
			}
		})
	}
	adds.Wait()
	if all := l.store.List(); len(all) != 2 || all[0].Device.Index == all[1].Device.Index {
		t.Errorf("got %d records, want one for each of two devices", len(all))
	}
}

func TestLenderGivesBackOnlyDevicesWithoutAHolder(t *testing.T) {
	st := emptyStore(t)
	ready := addRecord(t, st, endpoint.Endpoint{}).Generation
	damaged := endpoint.NewGeneration()
	superseded := endpoint.NewGeneration()
	addRecord(t, st, endpoint.Endpoint{State: endpoint.Allocating, Device: endpoint.Device{Index: 3}})
	want := markedDevices{ready: {Index: 1}, damaged: {Index: 2}, superseded: {Index: 3}}
	marks := maps.Clone(want)
	marks[endpoint.NewGeneration()] = endpoint.Device{Index: 4}
	l := &lender{log: quiet, store: withDamaged{st, map[endpoint.Generation]error{damaged: errFake}}, links: marks}
	l.giveBackStrays(t.Context())
	if !maps.Equal(marks, want) {
		t.Errorf("the marks are %v, want %v", marks, want)
	}
	for _, d := range want {
		_, err := l.beginBorrower(named(endpoint.Endpoint{Device: d}))
		wantCode(t, fmt.Sprint("device ", d.Index), err, api.AlreadyExists)
	}
}
