package compat

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"mknet/internal/text/quote"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// flow has the two ends of a request.
type flow struct {
	from, to         netip.AddrPort
	sender, receiver endpoint.Generation // zero: no endpoint
}

// resolve finds both ends. The destination's port may be part of to, or port.
func resolve(tracer Tracer, from, to string, port uint16) (f flow, err error) {
	f.from, f.sender, err = tracer.Resolve(from)
	if err != nil {
		return f, err
	}
	f.to, f.receiver, err = tracer.Resolve(to)
	if err != nil {
		return f, err
	}
	if f.to.Port() != 0 && port != 0 && f.to.Port() != port {
		return f, api.Errorf(api.InvalidArgument, "to %q: has another port than %d", to, port)
	}
	f.to = netip.AddrPortFrom(f.to.Addr(), cmp.Or(port, f.to.Port()))
	return f, nil
}

func (f flow) traceRequest(protocol string) api.TraceRequest {
	req := api.TraceRequest{From: f.from.Addr().String(), To: f.to.String(), Protocol: protocol}
	if f.to.Port() == 0 {
		req.To = f.to.Addr().String()
	}
	return req
}

// fromNode reports whether the sender is this host.
func (f flow) fromNode() bool {
	own, _ := net.InterfaceAddrs() // without them, the sender counts as another host
	return slices.ContainsFunc(own, func(a net.Addr) bool {
		p, err := netip.ParsePrefix(a.String())
		return err == nil && p.Addr() == f.from.Addr()
	})
}

// ExplainPolicy judges a flow by the policy documents. It sends no packet.
func ExplainPolicy(parts Parts, req api.ExplainRequest) (out api.PolicyExplanation, err error) {
	f, err := resolve(parts.Tracer, req.From, req.To, req.Port)
	if err != nil {
		return out, err
	}
	proto, ok := policy.ParseProtocol(cmp.Or(req.Protocol, "tcp"))
	if !ok || proto == policy.AnyProtocol {
		return out, api.Errorf(api.InvalidArgument, "protocol %.64q: must be the name or number of one protocol", req.Protocol)
	}
	world, err := parts.Policies.World()
	if err != nil {
		return out, err
	}
	out.From, out.To = f.from.Addr(), f.to.Addr()
	verdict := world.Explain(policy.Packet{Source: out.From, Destination: out.To, Protocol: uint8(proto), DestinationPort: f.to.Port(), FromNode: f.fromNode()})
	out.Allowed = verdict.Allowed
	for _, d := range verdict.Points {
		point := api.PolicyPoint{Direction: d.Direction.String(), Endpoint: d.Endpoint, Allowed: d.Allowed}
		for _, s := range d.Steps {
			point.Steps = append(point.Steps, api.PolicyStep{
				Layer: string(s.Layer), Reason: uint16(s.Reason), Name: s.Reason.String(), Policy: s.Policy, Rule: s.Rule, Priority: s.Priority, Why: s.Why,
			})
		}
		out.Points = append(out.Points, point)
	}
	return out, nil
}

// Explain traces one packet, and checks both endpoints.
func Explain(ctx context.Context, parts Parts, req api.WayRequest) (out api.Explanation, err error) {
	f, err := resolve(parts.Tracer, req.From, req.To, uint16(req.Port))
	if err != nil {
		return out, err
	}
	path, err := f.path(ctx, parts, req.Protocol)
	if err != nil {
		return out, err
	}
	out = api.Explanation{
		From: path.From, To: path.To, Protocol: path.Protocol, Port: int(path.Port), Verdict: path.Verdict, Because: path.Because,
		SourcePort: cmp.Or(req.SourcePort, int(f.from.Port())), SizeBytes: req.SizeBytes,
	}
	for _, s := range path.Stations {
		steps := &out.Way
		if s.Answer {
			steps = &out.Back
		}
		*steps = append(*steps, api.ExplainStep{Where: endpoint.InHost, Object: s.Object, Outcome: s.Outcome, Why: s.Why, Inspect: s.Inspect})
	}
	if out.SourcePort != 0 || out.SizeBytes != 0 {
		out.NotJudged = []api.ExplainStep{{Where: endpoint.InHost, Object: "size and source port", Outcome: api.Unknown, Why: "mknetd sent a small packet of a new flow"}}
	}
	for _, gen := range []endpoint.Generation{f.sender, f.receiver} {
		if gen.IsZero() {
			continue
		}
		checked, err := parts.Engine.Check(ctx, gen, api.Selector{})
		if err != nil {
			return out, err
		}
		out.Faults = append(out.Faults, checked.Faults...)
	}
	if out.Verdict != api.Passes && len(out.Faults) > 0 {
		out.Verdict = api.Broken
	}
	return out, nil
}

// path traces a packet. mknetd cannot send for another host, so then it asks the policies.
func (f flow) path(ctx context.Context, parts Parts, protocol string) (api.TraceReply, error) {
	req := f.traceRequest(protocol)
	if !f.sender.IsZero() || f.receiver.IsZero() || f.fromNode() {
		return parts.Tracer.Trace(ctx, req)
	}
	out := api.TraceReply{From: f.from.Addr(), To: f.to.Addr(), Port: f.to.Port(), Protocol: cmp.Or(protocol, "tcp")}
	if out.Port == 0 {
		out.Protocol = cmp.Or(protocol, "icmp")
	}
	judged, err := ExplainPolicy(parts, api.ExplainRequest{From: req.From, To: req.To, Protocol: out.Protocol})
	out.Verdict, out.Because = api.Dropped, "the policy of "+out.To.String()+" denies it"
	if judged.Allowed {
		out.Verdict, out.Because = api.Unknown, fmt.Sprintf("the policy allows it; for the firewall, run: mknetd trace --watch %s %s", quote.Word(req.From), quote.Word(req.To))
	}
	return out, err
}
