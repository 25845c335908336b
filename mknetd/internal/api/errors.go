package api

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/sys/unix"

	"mknet/internal/text/quote"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// statusError has another HTTP status than its error code.
type statusError struct {
	status int
	error
}

func (e statusError) Unwrap() error { return e.error }

// transient are kernel errors that may go away by themselves.
var transient = []error{unix.EBUSY, unix.EAGAIN, unix.EINTR, unix.ENOBUFS, unix.ENOMEM}

// toError converts every error into a reply.
func toError(err error) (int, *api.Error) {
	var (
		known *api.Error
		id    *endpoint.IdentifierError
		state *endpoint.StateError
		other statusError
		e     *api.Error
	)
	is := func(target error) bool { return errors.Is(err, target) }
	switch {
	case errors.As(err, &known):
		e = &api.Error{
			Code:      known.Code,
			Message:   known.Message,
			Retryable: known.Retryable,
			Reason:    known.Reason,
			Args:      known.Args,
		}
		for _, d := range known.Details {
			e.Details = append(e.Details, quote.Joined(d))
		}
	case errors.As(err, &id):
		e = api.Errorf(api.InvalidArgument, "%s", id)
	case errors.As(err, &state):
		e = api.Errorf(api.FailedPrecondition, "%s", state)
	case is(context.DeadlineExceeded):
		e = api.Errorf(api.Unavailable, "the call did not finish in time: %s", err)
	case is(context.Canceled):
		e = api.Errorf(api.Unavailable, "the call was cancelled: %s", err)
	case is(unix.EMFILE), is(unix.ENFILE):
		e = api.Errorf(api.Unavailable, "mknetd has no file descriptor left (see LimitNOFILE of its unit): %s", err)
	case slices.ContainsFunc(transient, is):
		e = api.Errorf(api.Unavailable, "the kernel could not do it now: %s", err)
	default:
		e = api.Errorf(api.Internal, "%s", err)
	}
	e.Message = quote.Joined(e.Message) // clients expect one line
	if errors.As(err, &other) {
		return other.status, e
	}
	return e.Code.HTTPStatus(), e
}
