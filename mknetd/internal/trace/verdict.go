package trace

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// reply completes and orders the hops, and gives the verdict.
func (w *way) reply() api.TraceReply {
	w.blameLocalRoute()
	w.blameRouting(false)
	w.blameRouting(true)
	for i, h := range w.hops {
		if w.diverts(h) {
			w.hops[i].Reason = api.Diverted
		}
		if h.Table != "" {
			w.describeRule(&w.hops[i])
		}
	}
	// The events of programs and rules come on two queues, so sort the hops.
	slices.SortStableFunc(w.hops, func(a, b hop) int { return sortKey(a) - sortKey(b) })
	for _, h := range w.lastHops {
		if h.Outcome == api.Dropped || (w.leg(h.Answer).progress >= through && w.dropIndex(h.Answer) < 0) {
			h.Packets = 1
			at := slices.IndexFunc(w.hops, func(next hop) bool { return next.Answer && !h.Answer })
			if at < 0 {
				at = len(w.hops)
			}
			w.hops = slices.Insert(w.hops, at, h)
		}
	}
	out := api.TraceReply{From: w.From, To: w.To, Protocol: w.Protocol.String(), Port: w.Port}
	out.Verdict, out.Reason, out.Because = w.evaluate()
	if out.Reason != api.Answered {
		out.Because += afterDiversion(w.hops)
	}
	if w.lost {
		w.hops = append(w.hops, hop{
			Answer:  w.answer.progress > unseen,
			Outcome: api.Unknown,
			Object:  "incomplete",
			Why:     "the kernel has sent more events than mknetd could read, so hops may be missing",
		})
	}
	out.Stations = w.hops
	w.evaluateSNI(&out)
	return out
}

// diversion returns the last rule of another program that has diverted the packet, or nil.
func diversion(hops []hop) *hop {
	for _, h := range slices.Backward(hops) {
		if h.Reason == api.Diverted {
			return &h
		}
	}
	return nil
}

// afterDiversion returns the end of a sentence that names the diversion, unless that rule has dropped the packet too.
func afterDiversion(hops []hop) string {
	h := diversion(hops)
	if h == nil || h.Outcome == api.Dropped {
		return ""
	}
	return ", after this rule has diverted it: " + h.Object + ": " + h.Why
}

// dropAtEnd turns a reply that passes into a drop at one more hop.
func dropAtEnd(reply *api.TraceReply, h hop) {
	h.Answer = slices.ContainsFunc(reply.Stations, func(h hop) bool { return h.Answer })
	h.Outcome = api.Dropped
	reply.Stations = append(reply.Stations, h)
	reply.Verdict = api.Dropped
	reply.Reason = ""
	reply.Because = h.Object + ": " + h.Why
}

// dropIndex returns the index of the first hop that drops in one direction, or -1.
func (w *way) dropIndex(answer bool) int {
	return slices.IndexFunc(w.hops, func(h hop) bool { return h.Answer == answer && h.Outcome == api.Dropped })
}

// firstDrop returns the first hop that drops the packet or its answer, or nil.
func (w *way) firstDrop() *hop {
	if i := slices.IndexFunc(w.hops, func(s hop) bool { return s.Outcome == api.Dropped }); i >= 0 {
		return &w.hops[i]
	}
	return nil
}

// evaluate returns the outcome for the packet, with its reason as a code and as text. The hops must be in order.
func (w *way) evaluate() (api.Outcome, endpoint.Reason, string) {
	const onlyPasses = "this node lets the packet pass, but "
	answers := w.To.String() + " answers"
	drop := w.firstDrop()
	switch {
	case w.echo.text != "": // so a dropped packet was another one of the flow
		return api.Passes, api.Answered, answers + ": " + w.echo.text
	case drop != nil:
		return api.Dropped, "", w.whyDropped(*drop)
	case errors.Is(w.echo.err, unix.EPERM):
		return api.Unknown, "", "cannot send the packet: a firewall rule in the sender's namespace refuses it"
	case !w.seen() && !w.lost && w.watch > 0:
		return api.Unknown, "", "no packet of the flow came within " + w.watch.String()
	case !w.seen() && !w.lost:
		return api.Unknown, "", "no program and no rule of this node saw the packet"
	// With legacy iptables, the answer may come from a REJECT that the trace cannot see.
	case w.packet.underWay() && (w.legacy || w.answer.progress < through):
		return api.Unknown, "", w.lastSeen(false)
	case w.answer.underWay():
		return api.Unknown, "", w.lastSeen(true)
	case errors.Is(w.echo.err, unix.ECONNREFUSED):
		return api.Passes, api.PeerRefused, answers + ": " + w.echo.err.Error()
	case w.echo.err != nil:
		return api.Passes, api.ICMPError, onlyPasses + "an ICMP error came back: " + w.echo.err.Error()
	case w.answer.progress >= through:
		return api.Passes, api.Answered, answers
	case w.lost:
		return api.Unknown, "", "incomplete: events of the kernel were lost; try again"
	}
	return api.Passes, api.NoAnswer, onlyPasses + "no answer came"
}

func (w *way) whyDropped(s hop) (why string) {
	why = s.Why
	if s.Kind != api.HopRoute {
		why = s.Object + ": " + why
	}
	switch {
	case s.Answer:
		return "the answer: " + why
	case w.closedMetadata && w.egressDenied:
		return why + ". " + w.To.String() + " is a metadata address, which no name opens: it needs a cidr, and a pod with `hostAccess: allow`"
	case w.closedPrivate && w.egressDenied:
		return why + ". " + w.To.String() + " is a private address: the rule for the name opens it only with " +
			"`private: true`, or with /private in a list"
	}
	return why
}

// lastSeen describes a packet without an end.
func (w *way) lastSeen(answer bool) string {
	where := map[progress]string{arrived: "before the route lookup", routing: "at the route lookup", routed: "after the route lookup"}[w.leg(answer).progress]
	text := fmt.Sprintf("incomplete: the %s was last seen %s, and no program or rule has reported its end", map[bool]string{false: "packet", true: "answer"}[answer], where)
	if w.legacy {
		text += "; legacy iptables does not show single packets: " + w.family().iptables + "-save -c"
	}
	return text
}
