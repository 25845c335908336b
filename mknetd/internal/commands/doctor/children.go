package doctor

import (
	"context"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/link/offline"
	"mknet/internal/linux/process"
	"mknet/internal/text/cure"
	"mknet/internal/text/quote"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
)

// patience is how long a child may need to start.
const patience = time.Minute

// childProblem is a reason why a child has no network, with the next step.
type childProblem struct {
	reason   endpoint.Reason
	command  int // that follows the next step
	what, do string
}

const (
	showIt   = iota // the endpoint, with the shim's last report
	deleteIt        // the endpoint
	killIt          // the shim
)

// Problems of a child with mk-shim, or with a runtime that embeds the shim.
var (
	childRebooted = childProblem{
		"rebooted", deleteIt,
		"a child kernel has rebooted, so it has no network",
		"boot it with a new token and a new sandbox generation; mknetd child run does that by itself. Or stop the child and delete its endpoint",
	}
	commandExited = childProblem{
		"exited", deleteIt,
		"the command of a child kernel has exited, so its shim has ended",
		"boot it with a new token and a new sandbox generation, or stop the child and delete its endpoint",
	}
	agentStopped = childProblem{
		"agent-stopped", deleteIt,
		"a child kernel does not answer mk-shim, because its mk-agent was stopped",
		"start mk-agent in the child again; if the child has shut down, end its shim and delete its endpoint",
	}
	linkBroken = childProblem{
		"link-failed", showIt,
		"mk-agent cannot configure the link of a child kernel",
		"correct that in the child; the network then comes back by itself",
	}
	otherCause = childProblem{
		"offline", showIt,
		"the shim reports that a child kernel has no network",
		"see the runtime's log",
	}
	shimFailed = childProblem{
		"shim-failed", deleteIt,
		"mk-shim has ended with an error, so a child kernel has no network",
		"correct that, and have the runtime start the shim again. Or stop the child and delete its endpoint",
	}
	shimDead = childProblem{
		"shim-dead", deleteIt,
		"mk-shim has ended, so a child kernel has no network",
		"start the runtime if it has crashed, and have it start mk-shim again; " +
			"if that ends with code 14, this kernel lacks the multikernel vsock transport. " +
			"Or stop the child and delete its endpoint",
	}
	shimHangs = childProblem{
		"shim-hangs", killIt,
		"mk-shim does not answer",
		"kill it, and have the runtime start it again",
	}
	shimUnseen = childProblem{
		cannotRun, showIt,
		"doctor cannot see whether the shim of a child kernel runs",
		"run doctor in the PID and mount namespaces of mknetd",
	}
	embedderDead = childProblem{
		"embedder-dead", deleteIt,
		"a runtime or the shim inside it has ended, so a child kernel has no network",
		"have the runtime start its shim again, or stop the child and delete its endpoint",
	}
	embedderHangs = childProblem{
		"embedder-hangs", showIt,
		"the shim inside a runtime does not answer",
		"see the runtime's log, and whether it is paused; its process may carry other children too",
	}
	agentSilent = childProblem{
		"agent-silent", showIt,
		"a child kernel does not answer mk-shim",
		"see whether the child and mk-agent in it run",
	}
	notAttached = childProblem{
		"not-attached", showIt,
		"mk-shim has not attached to its endpoint",
		"see mk-shim's log",
	}
	binderDead = childProblem{
		"binder-dead", deleteIt,
		"the program that bound a child kernel has ended, and no shim has attached",
		"start a shim for the same sandbox ID and sandbox generation. For another one, UNBIND first, or delete its endpoint",
	}
	notBound = childProblem{
		"not-bound", deleteIt,
		"no child kernel uses its endpoint",
		"have the runtime start the child and mk-shim. If the child has ended, delete its endpoint",
	}
	ordinaryContainer = childProblem{
		"ordinary-container", deleteIt,
		"a container got a network for child kernels, and no child uses it",
		`for ordinary containers set "mode": "veth". If the container has ended, delete its endpoint`,
	}
)

// Problems of a child whose runtime speaks the line protocol.
var (
	runtimeDead = childProblem{
		"runtime-dead", deleteIt,
		"a runtime has ended without RELEASE, so a child kernel has no network",
		"delete the container, or delete its endpoint",
	}
	runtimeStopped = childProblem{
		"runtime-stopped", showIt,
		"a runtime has stopped carrying the packets of a child kernel",
		"see the runtime's log, and start the container again",
	}
	runtimeUnanswered = childProblem{
		"runtime-unanswered", showIt,
		"a child kernel does not answer its runtime",
		"see whether the child runs",
	}
)

// reportedProblems has the causes that need no more than the shim's report.
var reportedProblems = map[string]*childProblem{
	offline.Rebooted: &childRebooted,
	offline.Exited:   &commandExited,
	offline.Stopped:  &agentStopped,
	offline.Link:     &linkBroken,
	offline.Failed:   &shimFailed,
}

// checkChildren makes one finding for all children with the same problem. It has the reason of the first.
func checkChildren(ctx context.Context, n *Input) (found []Finding) {
	statuses := make([]ShimStatus, len(n.endpoints))
	var asking sync.WaitGroup
	for i, ep := range n.endpoints { // all at once, so that hanging shims share one wait
		asking.Go(func() { statuses[i] = n.askShim(ctx, n.client, ep, replyWait) })
	}
	asking.Wait()
	inUse := sync.OnceValue(n.namespacesInUse)
	var problems []*childProblem
	affected := map[*childProblem][]int{} // indices of endpoints
	for i, ep := range n.endpoints {
		if ep.State != endpoint.Ready || ep.DeleteRequested != nil { // its shim is meant to end
			continue
		}
		statuses[i] = statuses[i].withReport(ctx, n.client, ep)
		problem := problemOf(ep, statuses[i])
		if problem == nil {
			continue
		}
		if problem == &notBound && inUse()[namespaceFile{ep.Namespace.Device, ep.Namespace.Inode}] {
			problem = &ordinaryContainer
		}
		if affected[problem] == nil {
			problems = append(problems, problem)
		}
		affected[problem] = append(affected[problem], i)
	}
	for _, problem := range problems {
		first := affected[problem][0]
		ep := n.endpoints[first]
		what := problem.what + ": " + more(records.Name(ep), len(affected[problem]))
		if reason := statuses[first].Offline.Text; reason != "" {
			what += ": " + quote.Line(reason)
		}
		f := finding(problem.reason, what, n.childAdvice(problem, ep))
		f.Args = about(ep.Generation, len(affected[problem]))
		found = append(found, f)
	}
	return found
}

type namespaceFile struct{ device, inode uint64 }

// namespacesInUse returns the network namespaces in which a process runs. That of a child kernel needs none.
func (n *Input) namespacesInUse() map[namespaceFile]bool {
	inUse := map[namespaceFile]bool{}
	paths, _ := filepath.Glob(filepath.Join(n.Proc, "[0-9]*/ns/net")) // the pattern is valid
	for _, path := range paths {
		var file unix.Stat_t
		if unix.Stat(path, &file) == nil {
			inUse[namespaceFile{file.Dev, file.Ino}] = true
		}
	}
	return inUse
}

// childAdvice adds a command to the problem's next step.
func (n *Input) childAdvice(problem *childProblem, first endpoint.Endpoint) string {
	do := fmt.Sprintf("%s (network %s)", problem.do, first.Network)
	switch problem.command {
	case deleteIt:
		return do + ": " + n.deleteCommand(first)
	case killIt:
		return do + ": " + cure.AsRoot(fmt.Sprintf("kill -KILL %d", first.Binding.Shim.PID))
	}
	return do + ". For the shim's last report: " + n.showCommand(first.Generation)
}

// problemOf returns nil if the child is online, or may still be starting.
func problemOf(ep endpoint.Endpoint, s ShimStatus) *childProblem {
	if problem := reportedProblems[s.Offline.Cause]; problem != nil {
		return problem
	}
	if s.State == "unknown" {
		return &shimUnseen
	}
	abandoned := s.State == "joining" && ep.Binding.By.PID != 0 && !process.Lives(ep.Binding.By)
	if ep.Binding != nil && ep.Binding.Runtime != nil {
		switch {
		case s.State == "dead", abandoned:
			return &runtimeDead
		case s.State == "hangs":
			return &runtimeStopped
		case s.State == "connecting":
			return &runtimeUnanswered
		}
		return nil
	}
	switch {
	case abandoned:
		return &binderDead
	case s.State == "offline":
		return &otherCause
	case s.State == "dead" && ep.Binding.Shim.Comm != "" && ep.Binding.Shim.Comm != "mk-shim":
		return &embedderDead
	case s.State == "dead":
		return &shimDead
	case s.State == "hangs" && process.IsShim(*ep.Binding.Shim):
		return &shimHangs
	case s.State == "hangs":
		return &embedderHangs
	case time.Since(s.since) <= patience:
		return nil
	case s.State == "connecting":
		return &agentSilent
	case s.State == "joining":
		return &notAttached
	case s.State == "unbound":
		return &notBound
	}
	return nil
}
