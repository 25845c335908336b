package trace

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/text/quote"
	"mknet/spec/api"
)

// reply orders the stations and gives the verdict.
func (w *way) reply() api.TraceReply {
	for i := range w.stations {
		w.explainNAT(&w.stations[i])
	}
	// Programs and rules report at the same time, so sort the stations.
	slices.SortStableFunc(w.stations, func(a, b api.TraceStation) int { return w.place(a) - w.place(b) })
	for _, answer := range []bool{false, true} {
		l := w.leg(answer)
		stopped := slices.ContainsFunc(w.stations, func(s api.TraceStation) bool { return s.Answer == answer && s.Outcome == api.Dropped })
		var last []api.TraceStation
		if l.progress == routing && !stopped {
			last = l.missingRoute()
		}
		for _, s := range w.lastHops {
			if s.Answer == answer && (s.Outcome == api.Dropped || l.progress >= through && !stopped) {
				last = append(last, s)
			}
		}
		for _, s := range last {
			s.Answer, s.Packets = answer, 1
			at := slices.IndexFunc(w.stations, func(next api.TraceStation) bool { return next.Answer && !answer })
			if at < 0 {
				at = len(w.stations)
			}
			w.stations = slices.Insert(w.stations, at, s)
		}
	}
	out := api.TraceReply{From: w.From, To: w.To, Protocol: w.Protocol.String(), Port: w.Port}
	out.Verdict, out.Because = w.judge()
	if w.lost {
		w.stations = append(w.stations, api.TraceStation{
			Answer: w.answer.progress > unseen, Outcome: api.Unknown, Object: "incomplete", Why: "the kernel has reported more than mknetd could read, so stations may be missing",
		})
	}
	out.Stations = w.stations
	w.judgeHello(&out)
	return out
}

// missingRoute asks the kernel for the route of a packet that has ended at the route lookup. If
// the kernel has none, it returns that as a station.
func (l *leg) missingRoute() []api.TraceStation {
	link, err := netlink.LinkByIndex(l.link)
	if err != nil { // a packet of the host has no such link, and had its route before
		return nil
	}
	_, err = netlink.RouteGetWithOptions(l.to.Addr().AsSlice(), &netlink.RouteGetOptions{IifIndex: l.link, SrcAddr: l.from.AsSlice(), Mark: l.mark})
	// The errors of ip_route_input_slow, and of the routes unreachable, prohibit and blackhole.
	if !slices.ContainsFunc([]error{unix.ENETUNREACH, unix.EHOSTUNREACH, unix.EACCES, unix.EINVAL, unix.EXDEV}, func(e error) bool { return errors.Is(err, e) }) {
		return nil
	}
	return []api.TraceStation{{
		Outcome: api.Dropped, Object: routeObject,
		Why:     fmt.Sprintf("the kernel has no route to %s for packets from %s on %s (%v)", l.to.Addr(), l.from, quote.Word(link.Attrs().Name), err),
		Inspect: fmt.Sprintf("ip route get %s from %s iif %s mark %#x", l.to.Addr(), l.from, link.Attrs().Name, l.mark),
	}}
}

const routeObject = "route"

// firstDrop returns the first station that drops the packet or its answer, or nil.
func (w *way) firstDrop() *api.TraceStation {
	if i := slices.IndexFunc(w.stations, func(s api.TraceStation) bool { return s.Outcome == api.Dropped }); i >= 0 {
		return &w.stations[i]
	}
	return nil
}

const onlyPasses = "this node lets the packet pass, but "

// LacksSuccess reports whether a packet that passes has got no answer, or a refusal.
func LacksSuccess(reply api.TraceReply) bool {
	return strings.HasPrefix(reply.Because, onlyPasses) || strings.Contains(reply.Because, unix.ECONNREFUSED.Error())
}

// judge returns the outcome for the packet, and the reason. The stations are in order.
func (w *way) judge() (api.Outcome, string) {
	answers := w.To.String() + " answers"
	drop := w.firstDrop()
	switch {
	case w.echo.text != "": // so a dropped packet was another one of the flow
		return api.Passes, answers + ": " + w.echo.text
	case drop != nil:
		return api.Dropped, w.whyDropped(*drop)
	case errors.Is(w.echo.err, unix.EPERM):
		return api.Unknown, "cannot send the packet: a firewall rule in the sender's namespace refuses it"
	case !w.seen() && !w.lost && w.watch > 0:
		return api.Unknown, "no packet of the flow came within " + w.watch.String()
	case !w.seen() && !w.lost:
		return api.Unknown, "no program and no rule of this node saw the packet"
	// With legacy iptables, the answer may come from a REJECT that the trace cannot see.
	case w.packet.underWay() && (w.legacy || w.answer.progress < through):
		return api.Unknown, w.lastSeen(false)
	case w.answer.underWay():
		return api.Unknown, w.lastSeen(true)
	case errors.Is(w.echo.err, unix.ECONNREFUSED):
		return api.Passes, answers + ": " + w.echo.err.Error()
	case w.echo.err != nil:
		return api.Passes, onlyPasses + "an ICMP error came back: " + w.echo.err.Error()
	case w.answer.progress >= through:
		return api.Passes, answers
	case w.lost:
		return api.Unknown, "incomplete: reports of the kernel were lost; try again"
	}
	return api.Passes, onlyPasses + "no answer came"
}

func (w *way) whyDropped(s api.TraceStation) (why string) {
	if why = s.Why; s.Object != routeObject {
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
