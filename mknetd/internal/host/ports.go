package host

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/conntrack"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/endpoint"
	"mknet/spec/privdir"
)

const (
	// portsEvery is how often mknetd lists the host's sockets. The kernel reports no new ones.
	portsEvery = 2 * time.Second
	// publishedPause joins the changes of many ADDs into one reading of portmap's rules.
	publishedPause = 250 * time.Millisecond
	// Legacy iptables reports no changes. There mknetd reads portmap's rules at each turn
	// while an endpoint is younger than this, and else once in this time.
	publishedEvery = 15 * time.Second

	maxPublishedBytes = 16 << 20
)

type portsByEndpoint = map[endpoint.Generation][]firewall.Port

// ports follows the ports that portmap publishes, and those that the host serves, in one family.
// After the first updatePorts, only followPorts uses the fields, except the last three.
type ports struct {
	file      string
	known     portsByEndpoint // as last seen; in a file, because a flush may come while mknetd is down
	published []firewall.Mapping
	readAt    time.Time                 // of published
	served    []firewall.Port           // at the last turn
	own       map[firewall.Mapping]bool // in the rules
	lost      atomic.Pointer[portsByEndpoint]
	last      atomic.Pointer[[]firewall.Mapping] // published, for PortRules
	wasRead   chan struct{}                      // both families have the same
}

// openPorts gives the firewall the ports before it writes its first rules.
func (k *Shared) openPorts(ctx context.Context) (err error) {
	if k.portsDir, err = k.store.Dir("ports"); err != nil {
		return err
	}
	wasRead := make(chan struct{}, 1)
	for _, p := range k.ports {
		p.wasRead = wasRead
		text, err := k.portsDir.Read(p.file, maxPublishedBytes)
		if err == nil {
			err = json.Unmarshal(text, &p.known)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			k.log.Warn("doctor will not name published ports that are lost by now", "file", p.file, "err", err)
		}
	}
	_ = k.updatePorts(ctx, k.firewall, true) // followPorts tries again, and logs the error
	return nil
}

func (k *Shared) followPorts() {
	changed := make(chan struct{}, 1)
	k.work.Go(func() {
		datapath.FollowChains(k.ctx, k.log, func() {
			select {
			case changed <- struct{}{}:
			default:
			}
		}, func(added bool, table, chain string) bool {
			return firewall.Publishes(table, chain) || (!added && firewall.Wires(table, chain))
		})
	})
	young := func(ep endpoint.Endpoint) bool { return time.Since(ep.CreatedAt) < publishedEvery }
	var last error
	for {
		reported := true
		select {
		case <-k.ctx.Done():
			return
		case <-changed:
			time.Sleep(publishedPause - time.Since(k.ports[endpoint.IPv4].readAt))
		case <-time.After(portsEvery):
			reported = false
		}
		var err error
		for _, fw := range k.firewall.Families() {
			readAt := k.ports[fw.Family()].readAt
			read := reported || readAt.IsZero() ||
				fw.Flavour() == "legacy" && (time.Since(readAt) > publishedEvery || slices.ContainsFunc(k.store.List(), young))
			err = errors.Join(err, k.updatePorts(k.ctx, fw, read))
		}
		if err != nil && last == nil && k.ctx.Err() == nil {
			k.log.Warn("cannot follow the host's ports, trying again", "err", err)
		}
		last = err
	}
}

// updatePorts tells the firewall which ports are taken. read: portmap's rules may have changed.
func (k *Shared) updatePorts(ctx context.Context, fw *firewall.Firewall, read bool) error {
	p := k.ports[fw.Family()]
	var errs []error
	if read {
		published, err := fw.Published(ctx)
		p.readAt = time.Time{}
		if err == nil {
			p.published, p.readAt = published, time.Now()
			p.share(published)
		}
		errs = append(errs, err)
	}
	owners, published, egress := map[netip.Addr]endpoint.Generation{}, portsByEndpoint{}, k.Egress().Addr
	if fw.Family() == endpoint.IPv6 {
		egress = k.Egress6().Addr
	}
	if len(p.published)+len(p.known) > 0 {
		for _, ep := range k.store.List() {
			if ip := ep.IP(fw.Family()); !ip.IsZero() {
				owners[ip.Address] = ep.Generation
			}
		}
	}
	var now firewall.Ports
	served, err := firewall.Served(fw.Family())
	for _, port := range served {
		if p.own == nil || slices.Contains(p.served, port) { // seen twice, so not the socket of one query
			now.Taken = append(now.Taken, port)
		}
	}
	p.served, errs = served, append(errs, err)
	own, fresh := map[firewall.Mapping]bool{}, map[netip.AddrPort][]uint16{}
	for _, m := range p.published {
		m.Wiring = firewall.Wiring{} // our own rules do not depend on it
		now.Taken = append(now.Taken, m.Port)
		gen, ours := owners[m.To.Addr()]
		if ours {
			published[gen] = append(published[gen], m.Port)
		}
		if !ours || m.Host.IsValid() && m.Host != egress {
			continue
		}
		now.Own, own[m] = append(now.Own, m), true
		if m.Protocol == "udp" && p.own != nil && !p.own[m] {
			fresh[m.To] = append(fresh[m.To], m.Number)
		}
	}
	if !p.readAt.IsZero() {
		errs = append(errs, p.remember(k.portsDir, published, owners))
	}
	if err = fw.SetPorts(ctx, now); err == nil {
		p.own = own
		err = translateAgain(ctx, fresh)
	}
	return errors.Join(append(errs, err)...)
}

// translateAgain deletes UDP flows that a container has begun from a published port before
// its rule was there. They would keep the wrong port for as long as they send.
func translateAgain(ctx context.Context, hostPorts map[netip.AddrPort][]uint16) error {
	if len(hostPorts) == 0 {
		return nil
	}
	return conntrack.DeleteIf(ctx, func(e *conntrack.Entry) bool {
		own := hostPorts[netip.AddrPortFrom(e.Original.From.Addr(), e.Original.FromPort)]
		return own != nil && e.Original.Protocol == unix.IPPROTO_UDP && e.Reply.To != e.Original.From && !slices.Contains(own, e.Reply.ToPort)
	})
}

// remember notes the published ports. An endpoint that had some and has none has lost them.
func (p *ports) remember(dir *privdir.Dir, published portsByEndpoint, endpoints map[netip.Addr]endpoint.Generation) error {
	lost := portsByEndpoint{}
	for _, gen := range endpoints {
		if had := p.known[gen]; had != nil && published[gen] == nil {
			lost[gen] = had
		}
	}
	p.lost.Store(&lost)
	maps.Copy(published, lost)
	if maps.EqualFunc(published, p.known, slices.Equal) {
		return nil
	}
	p.known = published
	if len(published) == 0 {
		return dir.Remove(p.file)
	}
	text, err := json.Marshal(published)
	if err != nil {
		return err
	}
	return dir.Publish(p.file, text, privdir.Unsynced) // no endpoint outlives a boot
}

// lostPorts returns a line for each endpoint whose published ports are gone.
func (k *Shared) lostPorts() (lines []string) {
	lost := portsByEndpoint{}
	for _, f := range []endpoint.Family{endpoint.IPv6, endpoint.IPv4} {
		if some := k.ports[f].lost.Load(); some != nil {
			maps.Copy(lost, *some)
		}
	}
	for gen, list := range lost {
		ep, err := k.store.Get(gen)
		if err == nil && ep.State == endpoint.Ready && ep.DeleteRequested == nil && !links.OfContainerEngine(ep) { // the driver knows its own ports
			named := list[0].String()
			if len(list) > 1 {
				named += fmt.Sprintf(" and %d more", len(list)-1)
			}
			lines = append(lines, fmt.Sprintf("%s has lost its published ports (%s): another program has removed portmap's rules", ep.PodName(), named))
		}
	}
	lines = append(lines, k.portsInRepair()...)
	slices.Sort(lines)
	return lines
}
