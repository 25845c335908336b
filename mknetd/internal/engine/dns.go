package engine

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"time"

	"golang.org/x/sync/errgroup"

	"mknet/internal/resolvconf"
	"mknet/internal/wakeup"
	"mknet/internal/watch"
	"mknet/mknetd/internal/system/hostdns"
	"mknet/spec/endpoint"
)

// dnsEvery is the pause between two readings of the host's DNS settings. mknetd polls, because
// inotify misses a file that is mounted over, and a link whose target's directory comes later.
const dnsEvery = time.Second

// dnsFollower gives running children the host's DNS servers.
type dnsFollower struct{ *Engine }

// hostDNS has the settings for a child that asks for none.
type hostDNS struct{ ipv4, dualStack endpoint.DNS }

func (e dnsFollower) readHostDNS() hostDNS {
	return hostDNS{
		ipv4:      hostdns.ForChild(endpoint.DNS{}, e.cfg.Resolver, false, os.DirFS("/")),
		dualStack: hostdns.ForChild(endpoint.DNS{}, e.cfg.Resolver, true, os.DirFS("/")),
	}
}

// next returns the DNS that an endpoint must get, and false if its record is right.
func (h hostDNS) next(ep *endpoint.Endpoint) (endpoint.DNS, bool) {
	base := hostdns.Base(ep)
	if base == nil || ep.State != endpoint.Ready {
		return endpoint.DNS{}, false
	}
	dns := h.ipv4
	if ep.DualStack() {
		dns = h.dualStack
	}
	if len(dns.Nameservers) == 0 { // a laptop between two networks: the old servers may come back
		return endpoint.DNS{}, false
	}
	requested := endpoint.DNS{Domain: base.Domain, Search: base.Search, Options: base.Options}
	if !requested.IsZero() {
		requested.Nameservers = dns.Nameservers
		dns = requested
	}
	return dns, !resolvconf.Equal(dns, ep.DNS)
}

// followDNS gives running children the host's DNS settings, and running lists its /etc/hosts, until Close.
// It acts only if two readings agree, so that no child gets a half-written file. It also runs with
// auditInterval 0, because it repairs nothing that an operator has changed.
func (e dnsFollower) followDNS() {
	var last hostDNS
	var hosts hostsProgress
	pause := dnsEvery
	for wakeup.Sleep(e.ctx, pause) {
		pause = dnsEvery
		if e.store.Count() == 0 {
			continue
		}
		if err := e.followHosts(&hosts); err != nil && e.ctx.Err() == nil {
			e.log.Warn("cannot give a list the host's /etc/hosts yet, trying again", "err", err)
			pause = maxRetry
		}
		now := e.readHostDNS()
		stable := resolvconf.Equal(now.ipv4, last.ipv4) && resolvconf.Equal(now.dualStack, last.dualStack)
		last = now
		if !stable {
			continue
		}
		if err := e.updateDNS(now); err != nil && e.ctx.Err() == nil {
			e.log.Warn("cannot give a child the host's DNS servers yet, trying again", "err", err)
			pause = maxRetry
		}
	}
}

// updateDNS changes all records that differ from the host. It stops at the first error, because a
// full disk or a broken iptables would fail for each child.
func (e dnsFollower) updateDNS(settings hostDNS) error {
	outdated := e.store.Select(func(ep *endpoint.Endpoint) bool {
		_, differs := settings.next(ep)
		return differs
	})
	updates, failed := errgroup.WithContext(e.ctx)
	updates.SetLimit(reconcileParallel)
	for _, ep := range outdated {
		if failed.Err() != nil {
			break
		}
		updates.Go(func() error { return e.updateDNSOf(ep, settings) })
	}
	return updates.Wait()
}

// updateDNSOf opens the new servers, changes the record, and closes the old servers. A crash in
// between does no harm, because the next start opens exactly the servers of the records.
func (e dnsFollower) updateDNSOf(ep endpoint.Endpoint, settings hostDNS) error {
	unlock, held := e.attachments.tryLock(ep.Attachment)
	if held != nil { // the next round finds it again
		return nil
	}
	defer unlock()
	old, err := e.store.Get(ep.Generation)
	if err != nil {
		return unlessNotFound(err)
	}
	dns, differs := settings.next(&old)
	if !differs {
		return nil
	}
	change := func(ep *endpoint.Endpoint) {
		ep.BaseDNS = hostdns.Base(&old)
		ep.DNS = dns
	}
	next := old
	change(&next)

	ctx, cancel := context.WithTimeout(e.ctx, deleteBudget)
	defer cancel()
	if err := e.firewall.SetResolvers(ctx, old, next); err != nil {
		return errors.Join(err, e.closeOtherDNSServers(ctx, old))
	}
	next, err = e.store.Update(old.Generation, change)
	if err != nil {
		return errors.Join(err, e.closeOtherDNSServers(ctx, old))
	}
	e.dhcp.SetDNS(next)
	e.watching.Notify(next.Generation, watch.Changed)
	e.event("dns-changed", next, endpoint.Process{}, slog.Any("nameservers", dns.Nameservers))
	return e.closeOtherDNSServers(ctx, next)
}

// closeOtherDNSServers leaves the child only the servers of this record.
func (e dnsFollower) closeOtherDNSServers(ctx context.Context, ep endpoint.Endpoint) error {
	err := e.firewall.SetResolvers(ctx, ep)
	if err != nil {
		e.queue.AddShared() // it repeats until the shared rules are right
	}
	return err
}
