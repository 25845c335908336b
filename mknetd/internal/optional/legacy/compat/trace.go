package compat

import (
	"cmp"
	"context"
	"os"
	"strings"
	"time"

	"mknet/spec/api"
	"mknet/spec/policy"
)

// defaultTraceSeconds is how long release 0.1 waited for packets.
const defaultTraceSeconds = 10

// WantsLines reports whether a request has a field that only release 0.1 sends. Its
// caller expects TraceLines.
func WantsLines(req api.TraceRequest) bool {
	return req.Port != 0 || req.Probe || req.TimeoutSeconds != 0
}

// Trace answers such a request.
func Trace(ctx context.Context, tracer Tracer, old api.TraceRequest) ([]api.TraceLine, error) {
	f, err := resolve(tracer, old.From, old.To, old.Port)
	if err != nil {
		return nil, err
	}
	req := f.traceRequest(old.Protocol)
	if !old.Probe {
		req.WatchSeconds = cmp.Or(old.TimeoutSeconds, defaultTraceSeconds)
	}
	begun := time.Now()
	path, err := tracer.Trace(ctx, req)
	return TraceLines(path, begun), err
}

// TraceLines converts a trace that has just ended.
func TraceLines(path api.TraceReply, begun time.Time) []api.TraceLine {
	node, _ := os.Hostname() // only a label
	now := time.Now()
	lines := []api.TraceLine{{Begin: &api.TraceBegin{At: begun, Node: node, From: path.From, To: path.To, Protocol: path.Protocol, Port: path.Port, Until: now}}}
	for i, s := range path.Stations {
		ev := &api.TraceEvent{At: now, Node: node, Packet: i + 1, Reply: s.Answer, Rule: s.Why, Source: path.From, Destination: path.To, DestinationPort: path.Port}
		if s.Answer {
			ev.Source, ev.Destination, ev.SourcePort, ev.DestinationPort = path.To, path.From, path.Port, 0
		}
		reason, dropped := policy.Entered, policy.Dropped
		ev.Hook = strings.TrimPrefix(s.Object, "eBPF ")
		if words := strings.Fields(s.Object); len(words) > 2 { // "iptables filter FORWARD", "nft inet firewalld input"
			ev.Hook, ev.Table, ev.Chain = "iptables", strings.Join(words[1:len(words)-1], " "), words[len(words)-1]
			reason, dropped = policy.FilterMatch, policy.FilterDrop
		}
		if s.Outcome == api.Dropped {
			reason, ev.Verdict = dropped, "drop"
		}
		ev.Code, ev.Name = uint16(reason), reason.String()
		lines = append(lines, api.TraceLine{Event: ev})
	}
	return append(lines, api.TraceLine{End: &api.TraceEnd{At: now, Verdict: path.Verdict, Because: path.Because, Events: len(path.Stations)}})
}
