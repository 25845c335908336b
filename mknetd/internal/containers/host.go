package containers

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"mknet/mknetd/internal/policy/allowlist"
	"mknet/spec/policy"
)

// hostNames are what users of these engines call the host.
var hostNames = []string{"host.docker.internal", "gateway.docker.internal", "host.containers.internal"}

// RefuseHost returns an error for a rule that names the host, because no rule opens it to a confined container.
func RefuseHost(rules []policy.GroupEgress, gateways ...netip.Addr) error {
	if len(rules) == 0 { // as for most containers
		return nil
	}
	addresses, err := net.InterfaceAddrs()
	for _, a := range addresses {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			gateways = append(gateways, p.Addr())
		}
	}
	for _, r := range rules {
		if len(r.Ports) == 0 || r.Ports[0].To == 53 { // the firewall has exceptions for ICMP and DNS
			continue
		}
		for _, peer := range r.To {
			name, a := peer.Domain, peer.CIDR.Addr()
			if peer.CIDR.IsSingleIP() && (a.IsLoopback() || slices.Contains(gateways, a)) {
				name = a.String()
			} else if !slices.Contains(hostNames, name) && (name != "localhost" || r.Protocol == policy.TLS) { // many lists have a bare localhost
				continue
			}
			return fmt.Errorf("%s is this host. For a TCP port of it, give the network allow=localhost:%d (also by `mknetd policy allow --network`), and connect to localhost:%[2]d in the container", name, r.Ports[0].From)
		}
	}
	return err
}

// checkOptions is only for new options: an address that the host gets later must not stop a container.
// It logs its warning, because an engine shows its user only errors.
func (s *Server) checkOptions(m *member, o allowlist.Options, options map[string]string, gateways ...netip.Addr) error {
	var list allowlist.List
	unread, err := m.addLists(&list, o, options)
	if err := errors.Join(unread, err, m.checkModes(), m.checkNotDenied(list.Rules)); err != nil {
		return err
	}
	if err := RefuseHost(list.Rules, gateways...); err != nil {
		return err
	}
	if list.OtherSites != "" {
		s.log.Warn("option allow opens more than it names", "warning", list.OtherSites)
	}
	return nil
}
