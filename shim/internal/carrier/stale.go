package carrier

import (
	"context"
	"errors"
	"fmt"
	"time"

	"mknet/internal/wakeup"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// ErrStale means that another sandbox generation has the endpoint, and will keep it.
var ErrStale = errors.New("another sandbox generation has the endpoint")

// handoverGrace is the time for the previous boot's shim to notice that its child is gone.
const handoverGrace = time.Second

// explainRefusal adds ErrStale or deletingError to the error of a join if another shim would be refused too.
// mknetd has one code for these and for a predecessor that is about to end.
func (c *Carrier) explainRefusal(ctx context.Context, err error) error {
	if api.CodeOf(err) != api.FailedPrecondition {
		return err
	}
	if c.heldByAnother(ctx) && wakeup.Sleep(ctx, handoverGrace) && c.heldByAnother(ctx) {
		err = fmt.Errorf("%w: %w", ErrStale, err)
	}
	if c.beingDeleted(ctx) {
		return deletingError{err}
	}
	return err
}

// heldByAnother reports whether the endpoint is bound to another sandbox generation that has no shim yet,
// or whose child is online.
func (c *Carrier) heldByAnother(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, reportBudget)
	defer cancel()
	ep, found := c.findEndpoint(ctx)
	if !found || ep.Binding == nil || ep.Binding.Sandbox == c.cfg.Request.Sandbox {
		return false
	}
	if ep.Binding.Shim == nil || c.cfg.Figures == nil {
		return true
	}
	report, err := c.cfg.Figures.Counters(ctx, ep.Generation)
	return err == nil && report.Offline.Cause == ""
}

func (c *Carrier) findEndpoint(ctx context.Context) (_ endpoint.Endpoint, found bool) {
	want := c.cfg.Request.Select
	if !want.Generation.IsZero() {
		ep, err := c.cfg.Daemon.GetEndpoint(ctx, want.Generation)
		return ep, err == nil
	}
	filter := api.Filter{Network: want.Network, ContainerID: want.ContainerID, IfName: want.IfName}
	all, _ := c.cfg.Daemon.Endpoints(ctx, filter) // without a list, mknetd's refusal stands as it is
	for _, ep := range all {
		if want.NetnsPath == "" || ep.Namespace.Path == want.NetnsPath {
			return ep, true
		}
	}
	return endpoint.Endpoint{}, false
}
