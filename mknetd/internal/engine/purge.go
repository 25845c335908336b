package engine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"mknet/internal/crash"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/endpoint"
)

var (
	endpointPurged = crash.New("engine.endpoint-purged")
	sharedRemoved  = crash.New("engine.shared-chains-removed")
)

// purgeEndWait is endWait for a purge. A shim first waits 2 s for an answer of mknetd.
const purgeEndWait = 2*time.Second + endWait

// Purge removes mknet from the host: all endpoints, orphans and shared rules, in both
// flavours of iptables. It calls say for each removed object. Do not start the engine
// before. Endpoints keep their records if their removal fails.
func (e *Engine) Purge(ctx context.Context, say func(what string)) error {
	defer e.usage.Close() // an open map would outlast its pin
	errs := e.purgeEndpoints(ctx, say)
	orphans, unread := e.janitor.orphans(ctx, e.store.List())
	errs = append(errs, unread, removeOrphans(ctx, orphans, say))
	if err := errors.Join(errs...); err != nil {
		return err // remaining endpoints need the shared chains
	}
	for gen := range e.store.Damaged() {
		if err := e.store.Forget(gen); err != nil {
			return err
		}
	}
	if err := errors.Join(
		e.links.CloseUnusedAddresses(nil),
		e.links.RoutePools(nil, nil),
		links.StopForwarding(),
		e.store.SaveUsage(nil),
		e.store.Bills().Remove(),
		os.RemoveAll(config.CountDir(e.cfg.Socket)),
		e.host.RemoveIPv6(ctx, say),
	); err != nil {
		return err
	}
	cleaned, err := e.firewall.Purge(ctx)
	if err != nil {
		return err
	}
	sharedRemoved.Here()
	for _, flavour := range cleaned {
		say("everything in iptables " + flavour)
	}
	found, err := datapath.Purge(e.cfg.PinDir())
	if found {
		say("the eBPF data path")
	}
	return err
}

// purgeEndpoints waits for all shims together, because each needs seconds to give up on mknetd.
func (e *Engine) purgeEndpoints(ctx context.Context, say func(what string)) (errs []error) {
	var evictions []*eviction
	for _, ep := range e.store.List() {
		evictions = append(evictions, e.evictor.beginEviction(ep, endpoint.Process{})) // no other call runs
		if err := e.purgeOne(ctx, ep); err != nil {
			errs = append(errs, fmt.Errorf("endpoint %s: %w", ep.Generation, err))
			continue
		}
		endpointPurged.Here()
		say(fmt.Sprintf("endpoint %s (%s, %s)", ep.Generation, ep.Attachment, ep.Address))
	}
	deadline := time.Now().Add(purgeEndWait)
	for _, evicted := range evictions {
		e.evictor.finishEviction(evicted, time.Until(deadline))
	}
	return errs
}

func (e *Engine) purgeOne(ctx context.Context, ep endpoint.Endpoint) error {
	ctx, cancel := context.WithTimeout(ctx, deleteBudget)
	defer cancel()
	ep, unlock, err := e.lockEndpoint(ctx, ep.Generation)
	if err != nil {
		return err
	}
	defer unlock()
	return e.markAndRemoveLocked(ctx, ep, endpoint.Process{}, "purge")
}
