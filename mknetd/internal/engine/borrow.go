package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// beginBorrower writes the first record of an endpoint, unless another one has its device.
func (e Allocator) beginBorrower(ep endpoint.Endpoint) (endpoint.Endpoint, error) {
	e.borrowMu.Lock()
	defer e.borrowMu.Unlock()
	holder, err := e.holderOf(ep.Device)
	if err != nil {
		return ep, err
	}
	if holder != "" {
		return ep, api.Errorf(api.AlreadyExists, "device %s: %s has borrowed it (DEL comes first)", ep.Device.Name, holder)
	}
	return e.store.Begin(ep)
}

// holderOf names the endpoint that has borrowed a device, if any. Hold borrowMu.
func (e Allocator) holderOf(d endpoint.Device) (string, error) {
	all := e.store.List() // first: an ADD that has ended by then has marked its device
	marks, err := e.links.Borrowers(d)
	if err != nil {
		return "", err
	}
	for _, other := range all {
		aboutToMark := other.State == endpoint.Allocating && other.Device.Index == d.Index
		if slices.Contains(marks, other.Generation) || aboutToMark {
			return other.Attachment.String(), nil
		}
	}
	for gen := range e.store.Damaged() {
		if slices.Contains(marks, gen) {
			return fmt.Sprintf("endpoint %s (its record is unusable)", gen), nil
		}
	}
	return "", nil
}

// giveBackStrays closes marked devices that have no endpoint. A DEL leaves the mark if the device
// is in another namespace. Errors are only logged, because they concern no other endpoint.
func (e Janitor) giveBackStrays(ctx context.Context) {
	devices, err := e.links.Lent()
	for gen, d := range devices {
		if _, unknown := e.store.Get(gen); unknown != nil {
			err = errors.Join(err, e.giveBack(ctx, gen, d))
		}
	}
	if err != nil {
		e.log.Error("give back devices without an endpoint", "err", err)
	}
}

func (e Janitor) giveBack(ctx context.Context, gen endpoint.Generation, d endpoint.Device) error {
	e.borrowMu.Lock()
	defer e.borrowMu.Unlock()
	if holder, err := e.allocator.holderOf(d); holder != "" || err != nil { // a new ADD removes old marks itself
		return err
	}
	outcome, err := e.links.GiveBack(ctx, gen)
	if err != nil {
		return fmt.Errorf("device %s: %w", d.Name, err)
	}
	if outcome != "" {
		e.log.Warn("node", "event", "orphan-removed", "object", "the mark of device "+d.Name, "device", outcome)
	}
	return nil
}
