// Package trace sends a packet, or waits for one, and lists its way through this node
// and back: eBPF programs and firewall rules. It changes no packets and removes its own
// rules. A verdict rests on what the kernel has reported; if that is not enough, it is Unknown.
//
//  1. trace.go checks the request, and names.go resolves a domain name as the sender would.
//  2. way.go follows the packet that socket_linux.go sends. rules_linux.go and package datapath
//     read the kernel's events, and iptables_linux.go reads the output of iptables.
//  3. hops.go, firewall.go and routing.go make the hops, and verdict.go the result. inside_linux.go adds a
//     child's namespace.
//
// probe.go tests the way of each endpoint, with packets that never leave the host.
package trace

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"mknet/internal/linux/netns"
	"mknet/mknetd/internal/flows/flowlog"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/names/targets"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// maxWatch is the longest time that a trace may wait for a packet.
const maxWatch = 600 * time.Second

// View is the part of the daemon that a trace reads.
type View interface {
	Endpoints() []endpoint.Endpoint
	// Datapath returns nil if no eBPF program runs.
	Datapath() *datapath.Datapath
	// Rule returns the rule with the number that the programs report.
	Rule(a netip.Addr, d policy.Direction, tier policy.Tier, index int) (policy.Rule, bool)
	// Documents returns the documents of a tier, if they are known.
	Documents(a netip.Addr, tier policy.Tier) []policy.Key
	UsesResolver(a netip.Addr) bool
	// LookUpSite asks the resolver about the target of a request to the company's proxy.
	LookUpSite(host string) (targets.Site, error)
	// LastHop describes the shim or the NIC of a child or a guest. Packets do not show it.
	LastHop(ctx context.Context, ep endpoint.Endpoint) (hop, error)
}

// Tracer answers trace requests. It is safe for concurrent use.
type Tracer struct {
	View  View
	Pools []endpoint.Pool
	// Metadata are the addresses that no name opens.
	Metadata []netip.Addr
	// Resolver returns an error if mknet's resolver does not run.
	Resolver func() error
	Log      *slog.Logger
	// Expect marks the flow records of a packet until end is called. It may be nil.
	Expect func(flowlog.Trace) (end func())

	// For the probe.
	Uplinks       func(endpoint.Family) []string
	Published     func(endpoint.Endpoint, endpoint.Family) []firewall.Mapping
	Children      endpoint.Pools
	DNS           endpoint.DNS // the key resolver
	AuditInterval time.Duration
	Egress        string           // the key egress
	Routed6       bool             // IPv6 has no NAT
	Peers         []netip.AddrPort // in place of reservedPeers

	sending   sync.Map // the ownPort of each open socket
	injector  injector
	standInMu sync.Mutex // one stand-in exists at a time
}

// flow describes a connection by its first packet.
type flow struct {
	From, To netip.Addr // of one family
	Protocol policy.Protocol
	Port     uint16 // destination port; 0: none, or any

	payload []byte // of a datagram that we send, or the options of a TCP segment
	turn    turn   // of that segment
}

// job is a checked request.
type job struct {
	flow
	watch time.Duration // how long to wait for a packet; 0: send one
	// inject sends a probe in place of that packet.
	inject func(context.Context) error
	// dropping gets the first rule of another program that drops a packet. It may be nil.
	dropping *api.DroppingRule
	// sender is the endpoint with address From, and ns its namespace. Both are nil if this
	// host sends.
	sender    *endpoint.Endpoint
	ns        *netns.Namespace
	lastHops  []hop
	name      string // by which the user has named To, if any
	paired    bool   // the sender has resolved it to To
	mayAudit  bool   // all names resolve, so an SNI without a rule may pass
	isNewName bool   // the job is a query, and the sender has no address for its name yet
	// closedPrivate is true if a listed name has the private address To, and no rule for
	// the name opens such addresses.
	closedPrivate bool
	// closedMetadata is true if a listed name has the metadata address To.
	closedMetadata bool
}

// Trace sends a packet, or waits for one, and returns its way through this node.
func (t *Tracer) Trace(ctx context.Context, req api.TraceRequest) (reply api.TraceReply, err error) {
	all := withOneLink(withOneLink(t.View.Endpoints(), req.From, req.To), req.To, req.From)
	from, err := endOf(req.From, req.Family(), all)
	if err != nil {
		return reply, err
	}
	to, domain, err := destinationOf(req.To, from, all)
	if err != nil {
		return reply, err
	}
	j, err := t.check(req, from, to)
	if err != nil {
		return reply, err
	}
	if j.sender != nil && j.watch == 0 {
		j.ns, err = netns.Find(ctx, j.sender.Namespace)
		if errors.Is(err, netns.ErrGone) {
			err = api.Errorf(api.FailedPrecondition, "endpoint %s: its namespace %s is gone", j.sender.Generation, j.sender.Namespace.Path)
		}
		if err != nil {
			return reply, err
		}
		defer j.ns.Close()
	}
	if j.lastHops, err = t.lastHops(ctx, from.ep, to.ep); err != nil {
		return reply, err
	}
	var name string
	if domain == "" {
		reply, err = t.runWhole(ctx, j, to.ep)
	} else {
		name = t.fullName(j.sender, domain)
		reply, err = t.traceToName(ctx, j, name)
	}
	isAnswered := reply.Reason == api.Answered || reply.Reason == api.PeerRefused
	isToSite := j.sender != nil && to.ep == nil && j.Protocol == policy.TCP
	if isAnswered || !isToSite || j.watch > 0 || t.View.Datapath() == nil {
		return reply, err
	}
	return t.tryProxy(ctx, j, name, reply, err)
}

// traceToName resolves a name as the sender would, and follows the way to its address.
func (t *Tracer) traceToName(ctx context.Context, j job, name string) (reply api.TraceReply, err error) {
	lookup, err := t.lookUp(ctx, &j, name)
	if err != nil {
		return reply, err
	}
	if lookup.Outcome == api.Passes {
		reply, err = t.runWhole(ctx, j, nil)
	} else {
		reply = api.TraceReply{From: j.From, Protocol: j.Protocol.String(), Port: j.Port, Verdict: lookup.Outcome, Because: lookup.Object + ": " + lookup.Why}
	}
	if reply.Verdict == api.Passes && lookup.Reason == api.StillOpen {
		reply.Because += ". " + stillOpen
	}
	reply.Stations = slices.Insert(reply.Stations, 0, lookup)
	return reply, err
}

// runWhole is run, and then evaluates the namespaces of children. receiver may be nil.
func (t *Tracer) runWhole(ctx context.Context, j job, receiver *endpoint.Endpoint) (api.TraceReply, error) {
	reply, err := t.run(ctx, j)
	if err != nil {
		return reply, err
	}
	if err := t.evaluateInside(ctx, &reply, j.sender, j.To); err != nil {
		return reply, err
	}
	err = t.evaluateInside(ctx, &reply, receiver, j.From)
	return reply, err
}

func (t *Tracer) check(req api.TraceRequest, from, to end) (job, error) {
	j := job{flow: flow{From: from.addr, To: to.addr, Port: to.port, Protocol: policy.ICMP}, watch: time.Duration(req.WatchSeconds) * time.Second, sender: from.ep}
	if j.Port != 0 {
		j.Protocol = policy.TCP
	}
	if req.Protocol != "" {
		j.Protocol, _ = policy.ParseProtocol(req.Protocol)
	}
	switch {
	case from.port != 0:
		return j, api.Errorf(api.InvalidArgument, "from %q: has a port, which only the destination takes", req.From)
	case from.addr.IsLoopback() || to.addr.IsLoopback():
		return j, api.Errorf(api.InvalidArgument, "packets between this host and an endpoint never have a loopback address: take another address of the host")
	case to.addr.Is6() && !to.addr.IsGlobalUnicast(), from.addr.Is6() && !from.addr.IsGlobalUnicast():
		return j, api.Errorf(api.InvalidArgument, "packets with a link-local or multicast address never leave an endpoint's link: take a global or unique local address")
	case j.Protocol != policy.ICMP && j.Protocol != policy.TCP && j.Protocol != policy.UDP:
		return j, api.Errorf(api.InvalidArgument, "protocol %q: must be icmp, tcp or udp", req.Protocol)
	case (j.Protocol == policy.ICMP) != (j.Port == 0):
		return j, api.Errorf(api.InvalidArgument, "%s to port %d: tcp and udp need a port, icmp has none", j.Protocol, j.Port)
	case j.watch < 0 || j.watch > maxWatch:
		return j, api.Errorf(api.InvalidArgument, "watch for %s: must be at most %s", j.watch, maxWatch)
	case to.ep == nil && slices.ContainsFunc(t.Pools, func(p endpoint.Pool) bool {
		return p.Prefix.Contains(to.addr) && to.addr != p.Gateway || p.Prefix6.Contains(to.addr) && to.addr != p.Gateway6()
	}):
		return j, api.Errorf(api.NotFound, "no endpoint has the address %s now", to.addr)
	case from.ep == nil && to.ep == nil:
		return j, api.Errorf(api.InvalidArgument, "neither %s nor %s is an endpoint of this node", req.From, req.To)
	}
	return j, nil
}

// lastHops returns the last hop of the answer and of the packet, if they go to a child or
// a guest.
func (t *Tracer) lastHops(ctx context.Context, sender, receiver *endpoint.Endpoint) (hops []hop, err error) {
	for i, ep := range []*endpoint.Endpoint{sender, receiver} {
		switch {
		case ep == nil:
		case ep.State != endpoint.Ready:
			return nil, api.Errorf(api.FailedPrecondition, "endpoint %s with %s: is %s, not READY",
				ep.Generation, ep.Address, ep.State)
		case ep.Mode.HasShim() || ep.Mode.HasNIC():
			s, err := t.View.LastHop(ctx, *ep)
			if err != nil {
				return nil, err
			}
			s.Answer = i == 0
			hops = append(hops, s)
		}
	}
	return hops, nil
}
