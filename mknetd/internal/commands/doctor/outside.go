package doctor

// mknetd's records and its lock file have the process IDs of its own PID namespace. In another namespace, such as an
// operator's container, these IDs name other processes. So doctor neither looks them up nor advises to kill them.

import (
	"strings"

	"mknet/internal/linux/process"
	"mknet/internal/text/cure"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
)

const runInside = "run doctor in the PID namespace of mknetd"

// isOutside reports whether mknetd has told a PID namespace that is not ours.
func (n *Input) isOutside() bool {
	return n.health.PIDNamespace != "" && n.health.PIDNamespace != process.Namespace()
}

// safeAdvice replaces advice that would stop mknetd by a process ID of another namespace.
func (n *Input) safeAdvice(do string) string {
	if n.isOutside() && !cure.HasSupervisor() && strings.Contains(do, restartCommand()) {
		return runInside + ", because the fix restarts it"
	}
	return do
}

// unseenShims returns the finding for the children whose shims may have ended.
func unseenShims(children []endpoint.Endpoint) []Finding {
	if len(children) == 0 {
		return nil
	}
	names := more(records.Name(children[0]), len(children))
	return oneFor(cannotRun, "doctor cannot see whether the shim of a child kernel runs: "+names, runInside)
}
