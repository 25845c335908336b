package exitcode

import (
	"errors"
	"fmt"
	"io/fs"
	"testing"

	"mknet/shim/internal/binding"
	"mknet/shim/internal/carrier"
	data "mknet/shim/pump"
	"mknet/shim/session"
	"mknet/shim/transport"
	"mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/pump"
)

func TestExitCode(t *testing.T) {
	dial := func(k transport.Kind) error { return &transport.DialError{Kind: k, Err: errors.New("x")} }
	mismatch := func(f pump.Field) error { return &pump.MismatchError{Field: f} }
	for _, tt := range []struct {
		err  error
		want int
	}{
		{errors.New("x"), 1},
		{Usagef("x"), 2},
		{&transport.AddressError{}, 2},
		{&client.UnreachableError{Err: fs.ErrNotExist}, 3},
		{api.Errorf(api.NotFound, "x"), 3},
		{&binding.MismatchError{}, 3},
		{api.Errorf(api.StaleGeneration, "x"), 4},
		{errors.Join(carrier.ErrStale, api.Errorf(api.FailedPrecondition, "x")), 4},
		{dial(transport.NoDevice), 5},
		{dial(transport.Refused), 6},
		{session.ErrClosed, 6},
		{dial(transport.TimedOut), 7},
		{session.ErrTimeout, 7},
		{&data.DeadPeerError{}, 7},
		{session.ErrAuthentication, 8},
		{mismatch(pump.Version), 9},
		{mismatch(pump.Sandbox), 10},
		{mismatch(pump.SandboxGeneration), 11},
		{mismatch(pump.EndpointGeneration), 12},
		{binding.ErrGone, 13},
		{&data.PeerClosedError{Reason: pump.Displaced}, 13},
		{&data.PeerClosedError{Reason: pump.Shutdown}, 1},
		{dial(transport.Unsupported), 14},
		{&session.TokenFileError{}, 15},
		{fmt.Errorf("%w: %w", ErrTokenFile, fs.ErrNotExist), 15},
		{session.ErrNextToken, 15},
		{&session.RefusedError{}, 16},
		{carrier.ErrRebooted, 11},
		{&data.PeerClosedError{Reason: pump.Exited}, 17},
		{dial(transport.Denied), 1},
	} {
		if got := Of(fmt.Errorf("agent not reached: %w", tt.err)); got != tt.want {
			t.Errorf("%v: exit code %d, want %d", tt.err, got, tt.want)
		}
	}
}
