package engine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel"
	"mknet/mknetd/internal/records/published"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// OpenPorts publishes all of these ports of a child or none, and returns those that were closed before.
func (e *Engine) OpenPorts(
	ctx context.Context, gen endpoint.Generation, ports []published.Port, by endpoint.Process,
) (opened []published.Port, err error) {
	err = e.changePorts(ctx, gen, by, func(ep endpoint.Endpoint, have []published.Port) ([]published.Port, error) {
		opened, err = e.holdPorts(ctx, ep, published.Without(published.Reusing(ports, have), have), have)
		return slices.Concat(have, opened), err
	})
	return opened, err
}

// holdPorts opens the sockets for all wanted ports or none, and returns these ports with the free ones chosen. The
// endpoint will have them beside the others.
func (e *Engine) holdPorts(
	ctx context.Context, ep endpoint.Endpoint, wanted, others []published.Port,
) ([]published.Port, error) {
	have := published.Parse(ep.Ports)
	fixed := slices.DeleteFunc(published.Without(wanted, have), func(p published.Port) bool { return p.HostPort == 0 })
	var err error
	switch {
	case !ep.Publishes && len(wanted) > 0:
		err = errors.New("it publishes no ports: its ADD needs publishPorts: true, or publishes in the API")
	case len(others)+len(published.Without(wanted, others)) > published.Most:
		err = fmt.Errorf("a child can have at most %d ports", published.Most)
	case len(fixed) > 0:
		err = e.holdFixed(ctx, ep, fixed, published.Without(have, slices.Concat(wanted, others)))
	}
	wanted = slices.Clone(wanted)
	for i, p := range wanted {
		if p.HostPort == 0 && err == nil {
			wanted[i], err = e.holdFreePort(ctx, ep, p, slices.Concat(have, wanted))
		}
	}
	if err != nil {
		e.holder.keepOnly(ep.Generation, have)
		err = errors.Join(err, e.holder.hold(ep, have))
		return nil, api.Errorf(api.FailedPrecondition, "endpoint %s: %v", ep.Attachment, err)
	}
	return wanted, nil
}

// holdFixed holds new ports. One of them may take the host's port of a dropped one, to lead to another place.
func (e *Engine) holdFixed(ctx context.Context, ep endpoint.Endpoint, ports, dropped []published.Port) error {
	replaced := published.SharingHostPort(dropped, ports)
	moved := published.SharingHostPort(ports, dropped)
	if err := e.holdUnpublished(ctx, ep, published.Without(ports, moved)...); err != nil {
		return err
	}
	e.holder.keepOnly(ep.Generation, slices.Concat(published.Without(published.Parse(ep.Ports), replaced), ports))
	return e.holder.hold(ep, moved)
}

func (e *Engine) holdUnpublished(ctx context.Context, ep endpoint.Endpoint, ports ...published.Port) error {
	if err := e.host.CheckUnpublished(ctx, ep, ports); err != nil {
		return err
	}
	return e.holder.hold(ep, ports)
}

// holdFreePort chooses the host's port among the dynamic ones of RFC 6335. It chooses at random, so that the late
// clients of one tenant hardly ever reach the next.
func (e *Engine) holdFreePort(
	ctx context.Context, ep endpoint.Endpoint, p published.Port, own []published.Port,
) (_ published.Port, err error) {
	const first, count, tries = 49152, 16384, 64
	for range tries {
		p.HostPort = uint16(first + rand.IntN(count))
		err = errors.New("the endpoint has it already")
		if !slices.Contains(own, p) {
			err = e.holdUnpublished(ctx, ep, p)
		}
		if err == nil || errors.Is(err, unix.EADDRNOTAVAIL) || ctx.Err() != nil {
			return p, err
		}
	}
	return p, fmt.Errorf("found no free port: %w", err)
}

// ClosePorts closes those of these ports that a child has, and ends their connections.
func (e *Engine) ClosePorts(
	ctx context.Context, gen endpoint.Generation, ports []published.Port, by endpoint.Process,
) error {
	return e.changePorts(ctx, gen, by, func(_ endpoint.Endpoint, have []published.Port) ([]published.Port, error) {
		return published.Without(have, ports), nil
	})
}

type portsEdit func(ep endpoint.Endpoint, have []published.Port) ([]published.Port, error)

// changePorts gives a child the ports that edit returns. After an error, it has the old ones.
func (e *Engine) changePorts(ctx context.Context, gen endpoint.Generation, by endpoint.Process, edit portsEdit) error {
	ep, unlock, err := e.lockEndpoint(ctx, gen)
	if err != nil {
		return err
	}
	defer unlock()
	if ep.State != endpoint.Ready {
		return api.Errorf(api.FailedPrecondition, "endpoint %s: is %s", ep.Attachment, ep.State)
	}
	have := published.Parse(ep.Ports)
	want, err := edit(ep, have)
	if err != nil {
		return err
	}
	if slices.Equal(ep.Ports, published.Texts(want)) {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), deleteBudget)
	defer cancel()
	next := ep
	next.Ports = published.Texts(want)
	revoked := published.Parse(ep.RevokedPorts)
	revoked = append(revoked, published.Without(published.Parse(ep.RuntimePorts), revoked)...)
	next.RevokedPorts = published.Texts(published.Without(revoked, want))
	if _, _, err := e.changePartLocked(ctx, ep, next, nil, nil); err != nil {
		return err
	}
	logEvent(e.log, "ports-changed", ep, by, slog.String("ports", strings.Join(next.Ports, ",")))
	return e.host.EndConnections(ctx, ep, published.Without(have, want))
}

// portSockets returns the object for the sockets that hold a child's published ports.
func (e *Engine) portSockets(ep endpoint.Endpoint) []kernel.Object {
	if len(ep.Ports) == 0 || !ep.Mode.IsChild() {
		return nil
	}
	const kind = "socket"
	ensure := func(context.Context) error { return e.holder.hold(ep, published.Parse(ep.Ports)) }
	return []kernel.Object{{
		Kind:   kind,
		Name:   ep.Ports[0],
		Where:  endpoint.InHost,
		Ensure: ensure,
		// No socket outlives mknetd. So a missing one is a fault only if it cannot be opened.
		Check: func(ctx context.Context) ([]endpoint.Fault, error) {
			if err := ensure(ctx); err != nil {
				return []endpoint.Fault{{
					Kind: kind, Object: "of a port", Where: endpoint.InHost, Reason: endpoint.Missing, Problem: err.Error(),
				}}, nil
			}
			return nil, nil
		},
		Remove: func(context.Context) error {
			e.holder.keepOnly(ep.Generation, nil)
			return nil
		},
	}}
}
