package trace

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/netns"
	"mknet/internal/text/quote"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// nic is a guest's link in its namespace.
type nic struct {
	outlet
	mac   []byte
	guest netip.Addr // as the guest knows it
}

// probeInside tests the way from a child to the host's link, in each family.
func (t *Tracer) probeInside(ctx context.Context, ep endpoint.Endpoint, wait time.Duration) (*Loss, error) {
	for _, ip := range ep.IPs() {
		if !ep.Mode.IsChild() || !ep.TakesDefault(ip.Family()) {
			continue
		}
		pr := t.newProbeInside(ep, ip.Family(), wait)
		if pr.deep { // that needs no descriptor of the namespace
			loss, err := t.try(ctx, pr)
			if err != nil {
				return nil, err
			}
			if loss == nil {
				continue
			}
		}
		if loss, err := t.lossInside(ctx, ep, pr.To, wait); loss != nil || err != nil {
			return loss, err
		}
	}
	return nil, nil
}

// newProbeInside plans a probe through a child's namespace, unless its bandwidth limit would count that.
func (t *Tracer) newProbeInside(ep endpoint.Endpoint, f endpoint.Family, wait time.Duration) probe {
	pr := newProbe(ep, t.peersIn(f)[0], policy.TCP)
	pr.wait = wait
	pr.endsAtLink = true
	pr.deep = ep.Mode.HasShim() && ep.Bandwidth == nil
	return pr
}

// lossInside evaluates a child's namespace alone: its routes for peer, and the way of a SYN from the child to the host.
func (t *Tracer) lossInside(
	ctx context.Context, ep endpoint.Endpoint, peer netip.Addr, wait time.Duration,
) (*Loss, error) {
	ns, err := netns.Find(ctx, ep.Namespace)
	if err != nil {
		return nil, errors.Join(ErrNoLink, err)
	}
	defer ns.Close()
	toChild, err := ns.Netlink().LinkByName(ep.ChildLink())
	toHost, errHost := ns.Netlink().LinkByName(ep.PeerLink)
	if err := errors.Join(err, errHost); err != nil {
		return nil, errors.Join(ErrNoLink, err)
	}
	loss := misrouted(ns, ep, peer, toChild.Attrs(), toHost.Attrs())
	if loss != nil || ep.Bandwidth != nil { // the limit would count the SYN
		return loss, nil
	}
	pr := t.newProbeInside(ep, endpoint.FamilyOf(peer), wait)
	if ep.Mode.HasNIC() {
		guest := ep.GuestView().Address
		if peer.Is6() {
			guest = ep.GuestView().Address6
		}
		pr.nic = &nic{mac: toChild.Attrs().HardwareAddr, guest: guest.Addr()}
		pr.nic.index = toChild.Attrs().Index
		if err := ns.Do(func() (err error) { pr.nic.fd, err = packetSocket(); return err }); err != nil {
			return nil, fmt.Errorf("open a packet socket: %w", err)
		}
		defer func() { go unix.Close(pr.nic.fd) }() // it waits for a grace period of RCU
	}
	return t.try(ctx, pr)
}

// misrouted asks the kernel how a namespace routes packets between its child and a peer. It returns nil if both
// directions are right.
func misrouted(ns *netns.Namespace, ep endpoint.Endpoint, peer netip.Addr, toChild, toHost *netlink.LinkAttrs) *Loss {
	if peer == ep.Gateway || peer == ep.TransitPeer {
		return nil
	}
	child := ep.IP(endpoint.FamilyOf(peer)).Address
	for _, way := range []struct {
		from, to netip.Addr
		in, out  *netlink.LinkAttrs
	}{
		{child, peer, toChild, toHost},
		{peer, child, toHost, toChild},
	} {
		options := &netlink.RouteGetOptions{IifIndex: way.in.Index, SrcAddr: way.from.AsSlice()}
		routes, _ := ns.Netlink().RouteGetWithOptions(way.to.AsSlice(), options) // an error means none
		if len(routes) > 0 && routes[0].LinkIndex == way.out.Index {
			continue
		}
		why := fmt.Sprintf("its namespace does not route packets from %s to %s by %s", way.from, way.to, way.out.Name)
		return &Loss{probe: probe{ep: ep}, Loss: api.Loss{
			Generation: ep.Generation,
			Step:       api.StepNamespace,
			Reason:     api.Lost,
			Why:        why,
			Inspect:    inNamespace(ep, "ip rule; ip route show table all"),
		}}
	}
	return nil
}

// showInside returns commands that show all that can drop a packet between a child's link and the host.
func showInside(ep endpoint.Endpoint) string {
	return fmt.Sprintf("tc qdisc show dev %s; tc filter show dev %[1]s egress; ", ep.HostLink) +
		inNamespace(ep, "ip -d link; tc qdisc; nft list ruleset")
}

func inNamespace(ep endpoint.Endpoint, script string) string {
	return "nsenter " + quote.Word("--net="+ep.Namespace.Path) + " sh -c " + quote.Word(script)
}

// evaluateInside corrects a "passes" if the namespace of a child at either end loses the packet. A trace begins
// and ends at the host's link, so the probe must show that.
func (t *Tracer) evaluateInside(
	ctx context.Context, reply *api.TraceReply, ep *endpoint.Endpoint, peer netip.Addr,
) error {
	if reply.Verdict != api.Passes || ep == nil || !ep.Mode.IsChild() || t.View.Datapath() == nil {
		return nil
	}
	loss, err := t.lossInside(ctx, *ep, peer, queueWait)
	if loss == nil || err != nil {
		return err
	}
	dropAtEnd(reply, hop{Object: "namespace of " + ep.Address.String(), Why: loss.Why, Inspect: loss.Inspect})
	return nil
}
