package trace

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// mostExplained limits the endpoints with a loss. Each takes seconds, and one cause often cuts off all.
const mostExplained = 3

// ProbeAll probes all READY endpoints with their published ports and DNS servers, and a stand-in for each pool.
// An endpoint that is degraded for another cause has its faults already.
func (t *Tracer) ProbeAll(ctx context.Context) (api.ProbeReply, error) {
	reply := api.ProbeReply{Losses: []api.Loss{}}
	if t.View.Datapath() == nil { // health reports that
		return reply, nil
	}
	standIns := t.standIns()
	explained := 0
	for _, ep := range t.View.Endpoints() {
		if !Probeable(ep) || explained == mostExplained {
			continue
		}
		losses, err := t.lossesOf(ctx, ep, reply.Losses)
		if len(losses) == 0 && err == nil {
			continue
		}
		stays := func(now endpoint.Endpoint) bool { return now.Generation == ep.Generation && Probeable(now) }
		if errors.Is(err, ErrNoLink) || !slices.ContainsFunc(t.View.Endpoints(), stays) {
			continue // a DEL or a repair is at work
		}
		if err != nil {
			return reply, fmt.Errorf("probe endpoint %s: %w", ep.Generation.Short(), err)
		}
		reply.Losses = append(reply.Losses, losses...)
		// A firewall may close all ports to the probe's client. That must not hide the outages of other endpoints.
		if slices.ContainsFunc(losses, func(l api.Loss) bool { return !l.Denied && l.Step != api.StepPort }) {
			explained++
		}
		s, err := t.standInFor(ep)
		if err == nil && !slices.ContainsFunc(standIns, func(other standIn) bool { return other.Subnet == s.Subnet }) {
			standIns = append(standIns, s)
		}
	}
	for _, s := range standIns {
		losses, err := t.probeStandIn(ctx, s)
		if err != nil {
			return reply, fmt.Errorf("probe a new endpoint of %s: %w", s.pool, err)
		}
		reply.Losses = append(reply.Losses, losses...)
	}
	return reply, nil
}

func (t *Tracer) lossesOf(ctx context.Context, ep endpoint.Endpoint, earlier []api.Loss) (losses []api.Loss, _ error) {
	finders := []func(context.Context, endpoint.Endpoint) (*Loss, error){t.lostAttempt, t.deniedServers}
	lostPorts := slices.DeleteFunc(slices.Clone(earlier), func(l api.Loss) bool { return l.Step != api.StepPort })
	if len(lostPorts) < mostExplained {
		finders = append(finders, t.lostPort)
	}
	for _, find := range finders {
		loss, err := find(ctx, ep)
		if err != nil {
			return nil, err
		}
		if loss != nil {
			losses = append(losses, loss.Loss)
		}
	}
	return losses, nil
}

// lostAttempt returns the explained loss of an attempt after which the endpoint has got no answer at all.
func (t *Tracer) lostAttempt(ctx context.Context, ep endpoint.Endpoint) (*Loss, error) {
	loss, err := t.probe(ctx, ep, attemptLife, 0, nil)
	if loss == nil {
		return nil, err
	}
	return t.explain(ctx, loss)
}

// deniedServers returns a loss if policies deny all DNS servers of an endpoint that needs them: it has listed names,
// or a rule denies them while it may reach all other machines. Its packets end at the endpoint's link.
func (t *Tracer) deniedServers(ctx context.Context, ep endpoint.Endpoint) (*Loss, error) {
	servers := serversOf(ep)
	if len(servers) == 0 { // a pod's runtime may choose them
		all, err := t.attemptsOf(ep, endpoint.IPv4)
		if !all.Query.Waits || all.Query.Protocol != uint8(policy.UDP) || all.Age(all.Query.At) > attemptLife {
			return nil, err
		}
		servers = []netip.Addr{all.Query.Peer.Addr()}
	}
	var denial uint32
	for _, server := range slices.Backward(servers) {
		var err error
		denial, err = t.denialOf(ctx, ep, netip.AddrPortFrom(server, dnsPort), policy.UDP)
		if denial == 0 {
			return nil, err
		}
	}
	tier, _ := policy.Reason(denial & 0xffff).Tier()
	rule, byRule := t.View.Rule(ep.Address, policy.Egress, tier, int(denial>>16))
	if !t.View.UsesResolver(ep.Address) {
		other, err := t.denialOf(ctx, ep, t.peersIn(endpoint.IPv4)[0], policy.TCP)
		if !byRule || other != 0 || err != nil {
			return nil, err
		}
	}
	denier := "the default of a policy"
	if byRule {
		denier = (&job{sender: &ep}).nameOf(rule, "", servers[0])
	}
	return &Loss{Loss: api.Loss{
		Generation: ep.Generation,
		Step:       api.StepDNS,
		Reason:     api.Lost,
		Why:        fmt.Sprintf("%s denies its DNS server %s", denier, servers[0]),
		Inspect:    "mknetd policy show " + ep.Address.String(),
		Denied:     true,
	}}, nil
}

// denialOf asks the endpoint's policies about a flow, and returns 0 if they allow it.
func (t *Tracer) denialOf(
	ctx context.Context, ep endpoint.Endpoint, to netip.AddrPort, p policy.Protocol,
) (uint32, error) {
	pr := newProbe(ep, to, p)
	pr.endsAtLink = true
	err := t.injector.inject(ctx, t.View.Datapath(), &pr)
	return pr.Denial, err
}

// serversOf returns the DNS servers that an endpoint asks through the host.
func serversOf(ep endpoint.Endpoint) (servers []netip.Addr) {
	const most = 3 // MAXNS in glibc and musl
	for _, text := range ep.DNS.Nameservers {
		a, err := netip.ParseAddr(text)
		reachable := err == nil && !a.IsLoopback() && (a.Is4() || (ep.DualStack() && a.IsGlobalUnicast()))
		if reachable && a != ep.IP(endpoint.FamilyOf(a)).Address && len(servers) < most {
			servers = append(servers, a)
		}
	}
	return servers
}
