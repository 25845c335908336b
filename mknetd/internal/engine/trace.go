package engine

import (
	"context"
	"errors"
	"slices"
	"time"

	"mknet/mknetd/internal/datapath"
	"mknet/mknetd/internal/trace"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// maxWatch is the longest time that a trace may wait for a packet.
const maxWatch = 600 * time.Second

// Trace sends a packet, or waits for one, and returns its way through this node.
func (e *Engine) Trace(ctx context.Context, req api.TraceRequest) (api.TraceReply, error) {
	var none api.TraceReply
	all := e.store.List()
	from, err := endOf(req.From, all)
	if err != nil {
		return none, err
	}
	to, domain, err := destinationOf(req.To, from, all)
	if err != nil {
		return none, err
	}
	c := trace.Config{Flow: trace.Flow{From: from.addr, To: to.addr, Port: to.port, Protocol: policy.ICMP}, Watch: time.Duration(req.WatchSeconds) * time.Second, Sender: from.ep, Rule: e.policy.Rule, Documents: e.policy.Documents}
	if c.Port != 0 {
		c.Protocol = policy.TCP
	}
	if req.Protocol != "" {
		c.Protocol, _ = policy.ParseProtocol(req.Protocol)
	}
	switch {
	case from.port != 0:
		return none, api.Errorf(api.InvalidArgument, "from %q: has a port, which only the destination takes", req.From)
	case from.addr.IsLoopback() || to.addr.IsLoopback():
		return none, api.Errorf(api.InvalidArgument, "packets between this host and an endpoint never have the address 127.0.0.1: take another address of the host")
	case c.Protocol != policy.ICMP && c.Protocol != policy.TCP && c.Protocol != policy.UDP:
		return none, api.Errorf(api.InvalidArgument, "protocol %q: must be icmp, tcp or udp", req.Protocol)
	case (c.Protocol == policy.ICMP) != (c.Port == 0):
		return none, api.Errorf(api.InvalidArgument, "%s to port %d: tcp and udp need a port, icmp has none", c.Protocol, c.Port)
	case c.Watch < 0 || c.Watch > maxWatch:
		return none, api.Errorf(api.InvalidArgument, "watch for %s: must be at most %s", c.Watch, maxWatch)
	case to.ep == nil && slices.ContainsFunc(e.cfg.PodPools, func(p endpoint.Pool) bool { return p.Prefix.Contains(to.addr) && to.addr != p.Gateway }):
		return none, api.Errorf(api.NotFound, "no endpoint has the address %s now (see `mknetd endpoints`)", to.addr)
	case from.ep == nil && to.ep == nil:
		return none, api.Errorf(api.InvalidArgument, "neither %s nor %s is an endpoint of this node (see `mknetd endpoints`)", req.From, req.To)
	}
	if from.ep != nil && c.Watch == 0 {
		if c.Namespace, err = e.reopen(ctx, *from.ep); err != nil {
			return none, err
		}
		if c.Namespace == nil {
			return none, api.Errorf(api.FailedPrecondition, "endpoint %s: its namespace %s is gone", from.ep.Generation, from.ep.Namespace.Path)
		}
		defer c.Namespace.Close()
	}
	for i, ep := range []*endpoint.Endpoint{from.ep, to.ep} {
		if ep != nil && ep.State != endpoint.Ready {
			return none, api.Errorf(api.FailedPrecondition, "endpoint %s with %s: is %s, not READY (see `mknetd endpoints %s`)", ep.Generation, ep.Address, ep.State, ep.Generation.Short())
		}
		if ep != nil && ep.Mode.HasShim() {
			c.Shims = append(c.Shims, shimStation(*ep, i == 0))
		} else if ep != nil && ep.Mode.HasNIC() {
			nic, err := e.nicStation(ctx, *ep, i == 0)
			if err != nil {
				return none, err
			}
			c.Shims = append(c.Shims, nic)
		}
	}
	var lookup []api.TraceStation
	if domain != "" {
		var s api.TraceStation
		if c.To, s, err = e.traceName(ctx, c, domain); err != nil {
			return none, err
		}
		if lookup = append(lookup, s); s.Outcome == api.Dropped {
			return api.TraceReply{From: c.From, Protocol: c.Protocol.String(), Port: c.Port, Stations: lookup, Verdict: s.Outcome, Because: s.Object + ": " + s.Why}, nil
		}
	}
	if dp := e.ebpf.opened.Load(); dp != nil {
		c.Programs, err = dp.Trace(datapath.TraceFilter{From: c.From, To: c.To, Protocol: c.Protocol, Port: c.Port}, maxWatch+time.Minute)
		if errors.Is(err, datapath.ErrTraces) {
			return none, api.Retryablef(api.ResourceExhausted, "%d traces are running already: end one, or wait", datapath.MaxTraces)
		}
		if err != nil {
			return none, err
		}
		defer func() {
			if err := c.Programs.Close(); err != nil {
				e.log.Error("end a trace", "err", err)
			}
		}()
	}
	reply, err := trace.Run(ctx, c)
	reply.Stations = append(lookup, reply.Stations...)
	return reply, err
}

// shimStation describes the shim as a station: are packets forwarded to the child?
func shimStation(ep endpoint.Endpoint, sends bool) api.TraceStation {
	s := api.TraceStation{Answer: sends, Outcome: api.Dropped, Object: trace.Shim, Inspect: "mknetd endpoints " + ep.Generation.Short()}
	switch {
	case ep.Binding == nil:
		s.Why = "no child is bound to the endpoint"
	case ep.Binding.Carrier() == nil:
		s.Why = "no mk-shim has attached for sandbox " + ep.Binding.Sandbox.String()
	case liveShim(ep) == nil:
		s.Why = processName(*ep.Binding.Carrier()) + " has ended: the runtime must start another one"
	default:
		s.Outcome, s.Why = api.Passes, processName(*ep.Binding.Carrier())+" carries the packets of the child"
	}
	return s
}
