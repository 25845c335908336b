// Package exitcode gives each error of a shim its number in the table of spec/runtime.md.
package exitcode

import (
	"errors"
	"fmt"

	"mknet/shim/internal/binding"
	"mknet/shim/internal/carrier"
	data "mknet/shim/pump"
	"mknet/shim/session"
	"mknet/shim/transport"
	"mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/pump"
)

// Exit codes of run; a runtime may act on them. mk-shim tries again after 5, 6, 7 and 16 for as
// long as --connect-timeout and --reconnect-timeout allow. All others end it at once.
const (
	Failed             = 1 // none of the others
	Usage              = 2
	Daemon             = 3 // mknetd refused, or cannot be reached
	Stale              = 4 // another sandbox generation has the endpoint, or the nonce is used
	NoDevice           = 5 // no vsock in this kernel, no child with that CID, no VMM
	Refused            = 6 // the child runs, but has no listener on the port
	TimedOut           = 7 // no answer from the child
	Authentication     = 8 // the two ends hold different tokens
	Version            = 9 // of the protocol
	Sandbox            = 10
	SandboxGeneration  = 11
	EndpointGeneration = 12
	Gone               = 13 // endpoint deleted, bound to another sandbox, or taken over by another shim
	Unsupported        = 14 // this kernel lacks the transport of the address (transport=multikernel)
	Token              = 15 // token file not usable
	AgentRefused       = 16 // the agent could not configure its link
	CommandEnded       = 17 // the command that the agent started has ended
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
		return Usage
	case errors.As(err, new(*session.TokenFileError)), errors.Is(err, ErrTokenFile), errors.Is(err, session.ErrNextToken):
		return Token
	case errors.As(err, &mismatch):
		switch mismatch.Field {
		case pump.Version:
			return Version
		case pump.Sandbox:
			return Sandbox
		case pump.SandboxGeneration:
			return SandboxGeneration
		case pump.EndpointGeneration:
			return EndpointGeneration
		}
		return Failed
	case errors.Is(err, carrier.ErrRebooted):
		return SandboxGeneration
	case errors.As(err, &closed) && closed.Reason == pump.Exited:
		return CommandEnded
	case errors.Is(err, session.ErrAuthentication):
		return Authentication
	case errors.Is(err, binding.ErrGone),
		errors.As(err, &closed) && (closed.Reason == pump.Displaced || closed.Reason == pump.Unbound):
		return Gone
	case errors.Is(err, carrier.ErrStale):
		return Stale
	case errors.As(err, &refusal):
		if refusal.Code == api.StaleGeneration || refusal.Code == api.StaleIdentity {
			return Stale
		}
		return Daemon
	case errors.Is(err, client.ErrUnreachable), errors.As(err, new(*client.ReplyError)),
		errors.As(err, new(*binding.MismatchError)), errors.Is(err, ErrDaemon):
		return Daemon
	case errors.As(err, new(*session.RefusedError)):
		return AgentRefused
	case errors.Is(err, session.ErrTimeout), errors.As(err, new(*data.DeadPeerError)):
		return TimedOut
	case errors.Is(err, session.ErrClosed):
		return Refused // some VMMs accept before they ask their guest
	case errors.As(err, &dial):
		switch dial.Kind {
		case transport.NoDevice:
			return NoDevice
		case transport.Refused:
			return Refused
		case transport.TimedOut:
			return TimedOut
		case transport.Unsupported:
			return Unsupported
		}
	}
	return Failed
}
