package carrier

import (
	"context"
	"errors"

	"mknet/shim/internal/binding"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// causeGone is the last cause of a shim whose endpoint is deleted, or was taken from it. Runtimes
// read it. Unlike the causes of package offline, it never reaches mknetd.
const causeGone = "gone"

// deletingError is a refused join of an endpoint whose DEL has begun. It does not match
// binding.ErrGone, because that has another exit code.
type deletingError struct{ error }

func (e deletingError) Unwrap() error { return e.error }

// isGone reports whether the error that ends a shim has the cause causeGone.
func isGone(err error) bool {
	return errors.Is(err, binding.ErrGone) || api.CodeOf(err) == api.NotFound || errors.As(err, new(deletingError))
}

// beingDeleted reports whether mknetd has accepted a DEL of the endpoint.
func (c *Carrier) beingDeleted(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, reportBudget)
	defer cancel()
	ep, found := c.findEndpoint(ctx)
	return found && (ep.State == endpoint.Deleting || ep.DeleteRequested != nil)
}
