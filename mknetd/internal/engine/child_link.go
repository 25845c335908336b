package engine

import (
	"cmp"
	"context"

	"mknet/internal/link/offline"
	"mknet/internal/linux/process"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// linkState says whether packets pass between a bound endpoint and its child.
type linkState int

const (
	linkUp   linkState = iota // mknetd knows of no fault
	linkDown                  // the shim does not reach the child
	shimAway                  // none has attached, or it is paused
	shimDead
)

// The values of the label "cause".
const (
	causeShim = "shim"
	causeLink = "link"
)

func (s linkState) cause() string {
	if s == linkDown {
		return causeLink
	}
	return causeShim
}

// childLink is the last hop to a bound child.
type childLink struct {
	state    linkState
	why      string // unless it is up
	sessions uint64 // of all its shims
}

// linkOf judges the link of a bound endpoint by its shim's process and last report.
func (v View) linkOf(ctx context.Context, ep endpoint.Endpoint) childLink {
	report := v.reports.stored(ep)
	state, why := v.judgeLink(ctx, ep, report.Offline)
	return childLink{state, why, report.Counters.Sessions}
}

func (v View) judgeLink(ctx context.Context, ep endpoint.Endpoint, reported api.Offline) (_ linkState, why string) {
	const hasEnded = " has ended: the runtime must start another one"
	carrier := ep.Binding.Carrier()
	switch {
	case carrier == nil:
		return shimAway, "no mk-shim has attached for the child " + ep.Binding.Sandbox.String()
	case offline.ShimHasEnded(reported.Cause):
		return shimDead, whyOffline(reported)
	case !process.Lives(*carrier):
		return shimDead, processName(*carrier) + hasEnded
	case v.liveness.activeCarrier(ctx, ep) == nil:
		return shimDead, "the shim in " + processName(*carrier) + hasEnded
	case process.IsPaused(*carrier):
		return shimAway, processName(*carrier) + " is paused"
	case reported.Cause != "":
		return linkDown, whyOffline(reported)
	case ep.Binding.Runtime != nil && ep.Binding.Runtime.State != endpoint.RuntimeReady:
		return linkDown, processName(*carrier) + " reports that the child's network is " + ep.Binding.Runtime.State
	}
	return linkUp, ""
}

// offlineCauses describes the causes that this release knows.
var offlineCauses = map[string]string{
	offline.Unreached: "the child's mk-agent does not answer",
	offline.Stopped:   "the child's mk-agent was stopped",
	offline.Link:      "the child's mk-agent cannot configure its link",
	offline.Rebooted:  "the child has rebooted, and needs a new token and sandbox generation",
	offline.Exited:    "the child's command has exited",
	offline.Failed:    "the shim has ended with an error",
}

func whyOffline(o api.Offline) string {
	why := cmp.Or(offlineCauses[o.Cause], "the child is offline ("+o.Cause+")")
	if o.Text != "" {
		why += ": " + o.Text
	}
	return why
}
