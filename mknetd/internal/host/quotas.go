package host

import (
	"fmt"
	"net/netip"
	"time"

	"mknet/mknetd/internal/kernel/conntrack"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/kernel/shares"
	"mknet/mknetd/internal/metrics"
	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// enforceQuotas divides conntrack and the NAT ports among the endpoints, until Close.
func (s *Shared) enforceQuotas() {
	s.quotas.Run(s.ctx, shares.Config{
		Ports:   firewall.NATPorts(),
		Log:     s.log,
		Name:    s.nameOf,
		Records: s.store,
		Endpoints: func() (all [][]netip.Addr) {
			for _, ep := range s.store.List() {
				all = append(all, ep.Addresses())
			}
			return all
		},
	})
}

// nameOf returns the name of the endpoint with an IPv4 address, or an empty text if it is gone.
func (s *Shared) nameOf(addr netip.Addr) string {
	found := s.store.Select(func(ep *endpoint.Endpoint) bool { return ep.Address == addr })
	if len(found) == 0 {
		return ""
	}
	return records.Name(found[0])
}

// quotaCauses names the endpoints that are beyond a quota, or were a short while ago.
func (s *Shared) quotaCauses() (causes []api.HealthCause) {
	status := s.quotas.Status()
	if status.Err != nil {
		causes = append(causes, api.HealthCause{
			Code:    "no-shares",
			Message: "one endpoint can use up the host's connections: " + status.Err.Error(),
		})
	}
	if len(status.Restrictions) == 0 {
		return causes
	}
	for _, ep := range s.store.List() {
		for _, r := range status.Restrictions {
			if r.Endpoint == ep.Address {
				text := fmt.Sprintf("%s (%s) %s", ep.PodName(), ep.Address, describeRestriction(r))
				args := endpoint.Args{"generation": ep.Generation.String()}
				causes = append(causes, api.HealthCause{Code: "connection-share", Args: args, Mode: ep.Mode, Message: text})
			}
		}
	}
	return causes
}

func describeRestriction(r shares.Restriction) string {
	ago := time.Since(r.At).Round(time.Second)
	switch {
	case r.Flood:
		return fmt.Sprintf("flooded %s %s ago, so mknetd limits the rate of its new connections", r.Resource, ago)
	case r.Active:
		return fmt.Sprintf("has used up its share of %s, so its new connections fail", r.Resource)
	}
	return fmt.Sprintf("had used up its share of %s until %s ago, so its new connections failed", r.Resource, ago)
}

// Collect exports the use of conntrack.
func (s *Shared) Collect(to metrics.Scrape) {
	if limit := conntrack.Setting("max", 0); limit > 0 {
		to.Send("mknet_conntrack_entries", float64(conntrack.Setting("count", 0)))
		to.Send("mknet_conntrack_limit_entries", float64(limit))
	}
	status := s.quotas.Status()
	if limit := s.cfg.ConnectionLimit; limit > 0 {
		status.Largest = max(status.Largest, float64(status.Most)/float64(limit))
	}
	for _, r := range status.Restrictions {
		if r.Active {
			status.Largest = max(status.Largest, 1)
		}
	}
	to.Send("mknet_connections_largest_share_ratio", status.Largest)
	to.Send("mknet_conntrack_evicted_entries_total", float64(status.Retired), "idle")
	to.Send("mknet_conntrack_evicted_entries_total", float64(status.Cut), "excess")
}
