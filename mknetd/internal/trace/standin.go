package trace

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"

	"mknet/internal/linux/hostdns"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// standIn plays a new endpoint of a pool, from an address that no workload ever gets. Its link exists only during its
// probes. The link's name begins like those of the pool, because rules match that.
type standIn struct {
	endpoint.Endpoint
	pool string // as findings say it
}

const standInSuffix = "-probe"

var errNoStandIn = errors.New("the subnet has no spare address")

// newStandIn takes the mode, the subnets and the gateways from like.
func newStandIn(pool string, like endpoint.Endpoint) standIn {
	const linkPrefixBytes = len("lxc")
	s := standIn{pool: pool}
	s.Generation = endpoint.NewGeneration()
	s.Mode = like.Mode
	s.IPMasq = like.IPMasq
	s.HostLink = like.HostLink[:linkPrefixBytes] + standInSuffix
	s.Subnet = like.Subnet.Masked()
	s.Address = spareAddress(s.Subnet)
	s.Gateway = like.Gateway
	if subnet := like.IPv6.Subnet.Masked(); subnet.IsValid() && !subnet.IsSingleIP() && !isLocal(subnet.Addr()) {
		s.SetIPv6(endpoint.IP{Address: subnet.Addr(), Subnet: subnet, Gateway: like.IPv6.Gateway})
	}
	return s
}

// spareAddress returns the first address of an IPv4 subnet, or the last one if the host has the first.
func spareAddress(subnet netip.Prefix) netip.Addr {
	if !isLocal(subnet.Addr()) {
		return subnet.Addr()
	}
	last := subnet.Addr().As4()
	for bit := subnet.Bits(); bit < 32; bit++ {
		last[bit/8] |= 0x80 >> (bit % 8)
	}
	return netip.AddrFrom4(last)
}

// standIns returns one for each pool.
func (t *Tracer) standIns() (all []standIn) {
	for _, p := range t.Pools {
		all = append(all, newStandIn("pool "+p.Name, endpoint.Endpoint{
			Mode:     endpoint.Veth, //nolint:forbidigo // it chooses a mode
			HostLink: endpoint.PodHostLink("", ""),
			Subnet:   p.Prefix,
			Gateway:  p.Gateway,
			IPv6:     endpoint.IP{Subnet: p.Prefix6, Gateway: p.Gateway6()},
			IPMasq:   true,
		}))
	}
	if len(all) > 0 && all[0].Subnet == t.Children.Child { // in a cluster, children share the range of the pods
		return all
	}
	child := endpoint.Endpoint{
		Mode:     endpoint.Multikernel, //nolint:forbidigo // it chooses a mode
		HostLink: endpoint.Generation{}.HostLink(),
		Subnet:   t.Children.Child,
		Gateway:  t.Children.Transit.Addr(), // no child's link has it
		IPMasq:   true,
	}
	if t.Children.Child6.IsValid() {
		child.IPv6 = endpoint.IP{Subnet: t.Children.Child6, Gateway: endpoint.FirstAddress(t.Children.Child6)}
	}
	return append(all, newStandIn("childPool", child))
}

// standInFor returns the stand-in of an endpoint's pool, or else one for its subnet.
func (t *Tracer) standInFor(ep endpoint.Endpoint) (standIn, error) {
	for _, s := range t.standIns() {
		if s.Subnet.Contains(ep.Address) {
			s.Mode = ep.Mode
			s.IPMasq = ep.IPMasq || ep.Mode.IsChild()
			return s, nil
		}
	}
	if ep.Subnet.Bits() > endpoint.SlotBits {
		return standIn{}, errNoStandIn
	}
	return newStandIn(ep.Subnet.Masked().String(), ep), nil
}

// with runs f while the stand-in's link exists. The link has the group of a pod, because the NAT of a child needs
// a rule of its own.
func (t *Tracer) with(s standIn, f func() error) error {
	t.standInMu.Lock()
	defer t.standInMu.Unlock()
	group := uint32(endpoint.PodGroup)
	if !s.IPMasq {
		group |= endpoint.GroupNoMasq
	}
	if err := t.View.Datapath().AddStandIn(s.Endpoint, group); err != nil {
		return err
	}
	return errors.Join(f(), datapath.RemoveStandIn())
}

// probeStandIn returns the explained losses of a stand-in: on its ways out, and to the DNS servers on the host.
func (t *Tracer) probeStandIn(ctx context.Context, s standIn) (losses []api.Loss, _ error) {
	note := func(loss *Loss, err error) error {
		if loss != nil {
			loss, err = t.explain(ctx, loss)
		}
		if loss != nil && !loss.Denied && !loss.missesRedirect() {
			loss.Generation = endpoint.Generation{}
			loss.Pool = s.pool
			losses = append(losses, loss.Loss)
		}
		return err
	}
	err := t.with(s, func() (err error) {
		for _, ip := range s.IPs() {
			err = errors.Join(err, note(t.probeWayOut(ctx, s, ip.Family())))
		}
		for _, query := range t.queriesToHost(s) {
			err = errors.Join(err, note(t.tryQuery(ctx, query)))
		}
		return err
	})
	return losses, err
}

// missesRedirect reports whether a query for the DNS proxy was forwarded, as it is before the first rule with a name.
// The stand-in has no chain that a child would have there.
func (l *Loss) missesRedirect() bool {
	return l.probe.forResolver && l.Rule != nil && l.Rule.Hook == "forward"
}

// queriesToHost returns the probes of a stand-in to the DNS proxy, and to a DNS server on the host.
func (t *Tracer) queriesToHost(s standIn) (queries []probe) {
	s.DNS = hostdns.ForChild(endpoint.DNS{}, t.DNS, s.DualStack(), os.DirFS("/"))
	servers := serversOf(s.Endpoint)
	if len(servers) == 0 {
		return nil
	}
	query := newProbe(s.Endpoint, netip.AddrPortFrom(servers[0], dnsPort), policy.UDP)
	if isLocal(query.To) {
		queries = append(queries, query)
	}
	if t.Resolver() == nil {
		query.forResolver = true
		queries = append(queries, query)
	}
	return queries
}

// tryQuery returns the loss of a query in INPUT, where children have other rules than pods.
func (t *Tracer) tryQuery(ctx context.Context, query probe) (*Loss, error) {
	if query.ep.Mode.IsChild() {
		link, err := netlink.LinkByName(query.ep.HostLink)
		if err == nil {
			err = netlink.LinkSetGroup(link, endpoint.ChildGroup)
		}
		if err != nil {
			return nil, err
		}
	}
	return t.try(ctx, query)
}

// probeWayOut passes if a stand-in reaches one other machine. It begins with one that has answered an endpoint,
// so that a firewall may allow only some.
func (t *Tracer) probeWayOut(ctx context.Context, s standIn, f endpoint.Family) (*Loss, error) {
	if len(t.Uplinks(f)) == 0 || s.IP(f).IsZero() { // health reports the first
		return nil, nil
	}
	var probes []probe
	if proven := t.provenPeer(s, f); proven.At != 0 {
		pr := newProbe(s.Endpoint, proven.Peer, policy.Protocol(proven.Protocol))
		pr.proven = true
		probes = append(probes, pr)
	}
	for _, peer := range t.peersIn(f) {
		probes = append(probes, newProbe(s.Endpoint, peer, policy.TCP))
	}
	var ofProven, ofAny *Loss
	for _, pr := range probes {
		if t.hasNoWay(pr) {
			continue
		}
		loss, err := t.try(ctx, pr)
		switch {
		case loss == nil:
			return nil, err
		case !pr.proven:
			ofAny = cmp.Or(ofAny, loss)
		case loss.Step != api.StepNAT: // an exemption from NAT may cover that peer
			ofProven = loss
		}
	}
	return cmp.Or(ofAny, ofProven), nil
}

// provenPeer returns the last flow of TCP or UDP that another machine has answered. It prefers the stand-in's pool.
func (t *Tracer) provenPeer(s standIn, f endpoint.Family) datapath.Attempt {
	var ofPool, ofOthers datapath.Attempt
	for _, ep := range t.View.Endpoints() {
		last := &ofOthers
		if s.Subnet.Contains(ep.Address) {
			last = &ofPool
		}
		all, _ := t.attemptsOf(ep, f) // a DEL may have removed the link
		if all.Proven.At > last.At && all.Proven.Peer.Port() != 0 {
			*last = all.Proven
		}
	}
	return cmp.Or(ofPool, ofOthers)
}

// closesOnePeer reports whether a new endpoint has a way out, but none to the peer of a lost probe.
func (t *Tracer) closesOnePeer(ctx context.Context, lost probe) (closes bool, _ error) {
	f := lost.family().Family
	s, err := t.standInFor(lost.ep)
	// The loss of a peer that has answered before, or of the last uplink, is no choice of the host's owner.
	if err != nil || s.IP(f).IsZero() || lost.proven || len(t.Uplinks(f)) == 0 {
		return false, err
	}
	err = t.with(s, func() error {
		if loss, err := t.probeWayOut(ctx, s, f); loss != nil || err != nil {
			return err
		}
		loss, err := t.try(ctx, newProbe(s.Endpoint, netip.AddrPortFrom(lost.To, lost.Port), lost.Protocol))
		closes = loss != nil
		return err
	})
	return closes, err
}

// SkipsNAT returns a loss with that field set, if a foreign rule keeps the packets of a pool from mknet's NAT.
func (t *Tracer) SkipsNAT(ctx context.Context) (found *Loss, _ error) {
	if t.View.Datapath() == nil {
		return nil, nil
	}
	for _, s := range t.standIns() {
		err := t.with(s, func() error {
			for _, ip := range s.IPs() {
				loss, err := t.probeWayOut(ctx, s, ip.Family())
				if loss != nil && loss.Step == api.StepNAT {
					loss, err = t.explain(ctx, loss)
				}
				if loss != nil && loss.SkipsNAT != nil {
					found = loss
				}
				if found != nil || err != nil {
					return err
				}
			}
			return nil
		})
		if found != nil || err != nil {
			return found, err
		}
	}
	return nil, nil
}
