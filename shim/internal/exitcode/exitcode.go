// Package exitcode gives each error of a shim its number in the table of spec/runtime.md.
package exitcode

import (
	"errors"
	"fmt"

	"mknet/internal/link/shimexit"
	"mknet/shim/internal/binding"
	"mknet/shim/internal/carrier"
	data "mknet/shim/pump"
	"mknet/shim/session"
	"mknet/shim/transport"
	"mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/pump"
)

// Errors that have no type elsewhere.
var (
	ErrTokenFile = errors.New("token file is not usable")
	ErrDaemon    = errors.New("mknetd cannot be used")
)

// UsageError is an error in the command line, or in the Config of mkshim.
type UsageError struct{ Err error }

func (e *UsageError) Error() string { return e.Err.Error() }
func (e *UsageError) Unwrap() error { return e.Err }

// Usagef returns a *UsageError.
func Usagef(format string, args ...any) error { return &UsageError{fmt.Errorf(format, args...)} }

// Of returns the exit code for an error, and 0 for nil.
func Of(err error) int {
	var (
		mismatch *pump.MismatchError
		refusal  *api.Error
		dial     *transport.DialError
		closed   *data.PeerClosedError
	)
	switch {
	case err == nil:
		return 0
	case errors.As(err, new(*UsageError)), errors.As(err, new(*transport.AddressError)):
		return shimexit.Usage
	case errors.As(err, new(*session.TokenFileError)), errors.Is(err, ErrTokenFile), errors.Is(err, session.ErrNextToken):
		return shimexit.Token
	case errors.As(err, &mismatch):
		switch mismatch.Field {
		case pump.Version:
			return shimexit.Version
		case pump.Sandbox:
			return shimexit.Sandbox
		case pump.SandboxGeneration:
			return shimexit.SandboxGeneration
		case pump.EndpointGeneration:
			return shimexit.EndpointGeneration
		}
		return shimexit.Failed
	case errors.Is(err, carrier.ErrRebooted):
		return shimexit.SandboxGeneration
	case errors.As(err, &closed) && closed.Reason == pump.Exited:
		return shimexit.CommandEnded
	case errors.Is(err, session.ErrAuthentication):
		return shimexit.Authentication
	case errors.Is(err, binding.ErrGone),
		errors.As(err, &closed) && (closed.Reason == pump.Displaced || closed.Reason == pump.Unbound):
		return shimexit.Gone
	case errors.Is(err, carrier.ErrStale):
		return shimexit.Stale
	case errors.As(err, &refusal):
		if refusal.Code == api.StaleGeneration || refusal.Code == api.StaleIdentity {
			return shimexit.Stale
		}
		return shimexit.Daemon
	case errors.Is(err, client.ErrUnreachable), errors.As(err, new(*client.ReplyError)),
		errors.As(err, new(*binding.MismatchError)), errors.Is(err, ErrDaemon):
		return shimexit.Daemon
	case errors.As(err, new(*session.RefusedError)):
		return shimexit.AgentRefused
	case errors.Is(err, session.ErrTimeout), errors.As(err, new(*data.DeadPeerError)):
		return shimexit.TimedOut
	case errors.Is(err, session.ErrClosed):
		return shimexit.Refused // some VMMs accept before they ask their guest
	case errors.As(err, &dial):
		switch dial.Kind {
		case transport.NoDevice:
			return shimexit.NoDevice
		case transport.Refused:
			return shimexit.Refused
		case transport.TimedOut:
			return shimexit.TimedOut
		case transport.Unsupported:
			return shimexit.Unsupported
		}
	}
	return shimexit.Failed
}
