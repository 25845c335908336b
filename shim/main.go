// Command mk-shim runs on the host, one for each child kernel. It gets the TUN of an
// endpoint from mknetd, connects to the child's mk-agent, authenticates it, and carries
// packets between the two as long as the endpoint belongs to this child.
//
// Usage:
//
//	mk-shim run --endpoint GENERATION --sandbox-id ID --sandbox-generation GEN --agent URL --token FILE [flags]
//	mk-shim run --network NAME --container-id ID --ifname NAME ...
//	mk-shim run --netns PATH ...
//	mk-shim stats [--endpoint GENERATION]
//	mk-shim token FILE
//	mk-shim --version
//
// Signals: SIGTERM and SIGINT end run after an UNBIND.
//
// Files: mknetd's socket, the token file (and FILE.next while a token is being
// replaced), /run/mk-shim/GENERATION.sock (0600) for stats.
//
// It starts as root in the host's network namespace. Once it is attached it keeps only the
// capabilities for dialling again and for the latency lane (see process.Confine).
package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"mknet/shim/internal/binding"
	"mknet/shim/internal/carrier"
	data "mknet/shim/pump"
	"mknet/shim/session"
	"mknet/shim/transport"
	"mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/pump"
	"mknet/spec/usage"
	"mknet/spec/version"
)

// Exit codes of run; a runtime may act on them. mk-shim tries again after 5, 6, 7 and 16 for as
// long as --connect-timeout and --reconnect-timeout allow. All others end it at once.
const (
	exitFailed             = 1 // none of the others
	exitUsage              = 2
	exitDaemon             = 3 // mknetd refused, or cannot be reached
	exitStale              = 4 // mknetd refused: the endpoint or sandbox generation is stale
	exitNoDevice           = 5 // no vsock in this kernel, no child with that CID, no VMM
	exitRefused            = 6 // the child runs, but has no listener on the port
	exitTimedOut           = 7 // no answer from the child
	exitAuthentication     = 8 // the two ends hold different tokens
	exitVersion            = 9 // of the protocol
	exitSandbox            = 10
	exitSandboxGeneration  = 11
	exitEndpointGeneration = 12
	exitGone               = 13 // endpoint deleted, bound to another sandbox, or taken over by another shim
	exitUnsupported        = 14 // this kernel lacks the transport of the address (transport=multikernel)
	exitToken              = 15 // token file not usable
	exitAgentRefused       = 16 // the agent could not configure its link
	exitCommandEnded       = 17 // the command that the agent started has ended
)

const exitHelp = `Exit codes of run:
  0 ended by a signal         9 version mismatch
  1 failed otherwise         10 sandbox mismatch
  2 wrong usage              11 child has booted again
  3 mknetd refused           12 endpoint generation mismatch
  4 stale generation         13 binding gone
  5 no vsock device, child   14 transport not in this kernel
  6 agent does not listen    15 token file not usable
  7 timed out                16 agent could not configure its link
  8 authentication failed    17 agent's command has ended`

// usageError is an error in the command line.
type usageError struct{ err error }

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

func main() {
	data.ReserveThreads()
	root := &cobra.Command{
		Use: "mk-shim", Short: "carry packets between an endpoint and its child kernel", Long: "mk-shim carries packets between an endpoint and its child kernel.\n\n" + exitHelp,
		Version: version.Version, SilenceErrors: true, SilenceUsage: true,
	}
	root.SetOut(os.Stdout)
	root.AddCommand(runCommand(), statsCommand(), tokenCommand())
	usage.AddVersion(root, version.Version)
	usage.Set(root)
	err := root.Execute()
	if err == nil {
		return
	}
	fmt.Fprintln(os.Stderr, "mk-shim:", err)
	if !errors.As(err, new(*failure)) {
		os.Exit(exitUsage) // cobra's own errors are about the command line
	}
	os.Exit(exitCode(err))
}

// failure marks an error of a command. All other errors come from cobra and are about the
// command line.
type failure struct{ err error }

func (e *failure) Error() string { return e.err.Error() }
func (e *failure) Unwrap() error { return e.err }

// action wraps the error of f in a *failure.
func action(f func(c *cobra.Command, args []string) error) func(*cobra.Command, []string) error {
	return func(c *cobra.Command, args []string) error {
		if err := f(c, args); err != nil {
			return &failure{err}
		}
		return nil
	}
}

// exitCode returns the exit code for an error.
func exitCode(err error) int {
	var (
		mismatch *pump.MismatchError
		refusal  *api.Error
		dial     *transport.DialError
		closed   *data.PeerClosedError
	)
	switch {
	case errors.As(err, new(*usageError)), errors.As(err, new(*transport.AddressError)):
		return exitUsage
	case errors.As(err, new(*session.TokenFileError)), errors.Is(err, errTokenFile), errors.Is(err, session.ErrNextToken):
		return exitToken
	case errors.As(err, &mismatch):
		switch mismatch.Field {
		case pump.Version:
			return exitVersion
		case pump.Sandbox:
			return exitSandbox
		case pump.SandboxGeneration:
			return exitSandboxGeneration
		case pump.EndpointGeneration:
			return exitEndpointGeneration
		}
		return exitFailed
	case errors.Is(err, carrier.ErrRebooted):
		return exitSandboxGeneration
	case errors.As(err, &closed) && closed.Reason == pump.Exited:
		return exitCommandEnded
	case errors.Is(err, session.ErrAuthentication):
		return exitAuthentication
	case errors.Is(err, binding.ErrGone), errors.As(err, &closed) && (closed.Reason == pump.Displaced || closed.Reason == pump.Unbound):
		return exitGone
	case errors.As(err, &refusal):
		if refusal.Code == api.StaleGeneration || refusal.Code == api.StaleIdentity {
			return exitStale
		}
		return exitDaemon
	case errors.Is(err, client.ErrUnreachable), errors.As(err, new(*client.ReplyError)), errors.As(err, new(*binding.MismatchError)), errors.Is(err, errDaemon):
		return exitDaemon
	case errors.As(err, new(*session.RefusedError)):
		return exitAgentRefused
	case errors.Is(err, session.ErrTimeout), errors.As(err, new(*data.DeadPeerError)):
		return exitTimedOut
	case errors.Is(err, session.ErrClosed):
		return exitRefused // some VMMs accept before they ask their guest
	case errors.As(err, &dial):
		switch dial.Kind {
		case transport.NoDevice:
			return exitNoDevice
		case transport.Refused:
			return exitRefused
		case transport.TimedOut:
			return exitTimedOut
		case transport.Unsupported:
			return exitUnsupported
		}
	}
	return exitFailed
}
