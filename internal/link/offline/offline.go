// Package offline names the causes for which an attached child has no network. The shim
// reports them in api.Offline, and mknetd shows them in endpoints, doctor and trace.
//
// The words are part of the API, so never change one.
package offline

// Values of api.Offline.Cause. A reader must accept others, from a newer shim.
const (
	// Unreached: the agent does not answer. The shim dials on.
	Unreached = "unreached"
	// Stopped: the agent has ended in order, as it does when its child shuts down. The shim dials on.
	Stopped = "stopped"
	// Link: the agent cannot configure or repair its link. The shim dials on.
	Link = "link"
	// Rebooted: the child has booted again, and needs a new token and generation. The shim has ended.
	Rebooted = "rebooted"
	// Exited: the agent's command has ended. The shim has ended.
	Exited = "exited"
	// Failed: the shim has ended with another error.
	Failed = "failed"
)

// ShimHasEnded returns true if a shim reports the cause only in its last report.
func ShimHasEnded(cause string) bool { return cause == Rebooted || cause == Exited || cause == Failed }
