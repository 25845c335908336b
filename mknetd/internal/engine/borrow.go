package engine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// lender gives each device of the host to at most one endpoint. It holds mu from the search for a device's holder until
// it has recorded the next one, or has given the device back.
type lender struct {
	log   *slog.Logger
	store interface {
		recordReader
		Begin(endpoint.Endpoint) (endpoint.Endpoint, error)
	}
	links interface {
		Borrowers(endpoint.Device) ([]endpoint.Generation, error)
		Lent() (map[endpoint.Generation]endpoint.Device, error)
		GiveBack(context.Context, endpoint.Generation) (outcome string, err error)
	}

	mu sync.Mutex
}

// beginBorrower writes the first record of an endpoint, unless another one has its device.
func (l *lender) beginBorrower(ep endpoint.Endpoint) (endpoint.Endpoint, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	holder, err := l.holderOf(ep.Device)
	if err != nil {
		return ep, err
	}
	if holder != "" {
		return ep, api.Errorf(api.AlreadyExists, "device %s: %s has borrowed it (DEL comes first)", ep.Device.Name, holder)
	}
	return l.store.Begin(ep)
}

// holderOf names the endpoint that has borrowed a device, if any. Hold mu.
func (l *lender) holderOf(d endpoint.Device) (string, error) {
	all := l.store.List() // first: an ADD that has ended by then has marked its device
	marks, err := l.links.Borrowers(d)
	if err != nil {
		return "", err
	}
	for _, other := range all {
		aboutToMark := other.State == endpoint.Allocating && other.Device.Index == d.Index
		if slices.Contains(marks, other.Generation) || aboutToMark {
			return other.Attachment.String(), nil
		}
	}
	for gen := range l.store.Damaged() {
		if slices.Contains(marks, gen) {
			return fmt.Sprintf("endpoint %s (its record is unusable)", gen), nil
		}
	}
	return "", nil
}

// giveBackStrays closes marked devices that have no endpoint. A DEL leaves the mark if the device
// is in another namespace. Errors are only logged, because they concern no other endpoint.
func (l *lender) giveBackStrays(ctx context.Context) {
	devices, err := l.links.Lent()
	for gen, d := range devices {
		if _, unknown := l.store.Get(gen); unknown != nil {
			err = errors.Join(err, l.giveBack(ctx, gen, d))
		}
	}
	if err != nil {
		l.log.Error("give back devices without an endpoint", "err", err)
	}
}

func (l *lender) giveBack(ctx context.Context, gen endpoint.Generation, d endpoint.Device) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if holder, err := l.holderOf(d); holder != "" || err != nil { // a new ADD removes old marks itself
		return err
	}
	outcome, err := l.links.GiveBack(ctx, gen)
	if err != nil {
		return fmt.Errorf("device %s: %w", d.Name, err)
	}
	if outcome != "" {
		l.log.Warn("node", "event", "orphan-removed", "object", "the mark of device "+d.Name, "device", outcome)
	}
	return nil
}
