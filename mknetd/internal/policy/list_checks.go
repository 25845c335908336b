package policy

import (
	"fmt"
	"net/netip"
	"slices"

	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/policy/policydir"
	"mknet/mknetd/internal/traits"
	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	spec "mknet/spec/policy"
)

// CheckChange returns an error if a part of a change would have no effect on this endpoint.
func (m *Manager) CheckChange(ep endpoint.Endpoint, c lists.Change) error {
	switch {
	case len(c.Published) > 0 && !lists.IsJob(ep):
		return api.Errorf(api.InvalidArgument, "published: %s takes no ports here. A job takes them with each action, "+
			"and a child or micro-VM with allow and revoke", ep.Attachment)
	case c.Resets && hasOnlyRuntimePolicy(ep):
		return api.Errorf(api.FailedPrecondition, "remove would also end the policy that the runtime has passed, and the "+
			"network has none. Use set instead; with egressDefault: allow, that opens every site")
	case c.Action == api.ListRevoke:
		return m.checkGroups(ep, allowlist.Grants(c.Rules()...))
	case len(c.Entries.Denials) > 0 && c.OnlyCloses() && ep.Policy == "" && m.enforcer.HasList(m.enforcedEndpoint(ep)):
		return api.Errorf(api.FailedPrecondition, "the pod has a list, so put the denial into its annotation mknet.internal/deny")
	case len(c.Entries.HostPorts) > 0 && !hasRelay(ep):
		return api.Errorf(api.InvalidArgument, "entries: localhost:PORT works only for a job "+
			"or a container of Docker or podman, and %s is none", ep.Attachment)
	}
	if err := RefuseHost(c.Entries.Rules); err != nil && hasRelay(ep) {
		return Refusal(err)
	}
	return nil
}

// hasOnlyRuntimePolicy reports whether the endpoint would be open without the policy of its ADD.
func hasOnlyRuntimePolicy(ep endpoint.Endpoint) bool {
	return ep.RuntimePolicySum != 0 && ep.Policy != "" && ep.BasePolicy == "" && HasRuntimePart(ep)
}

// hasRelay reports whether localhost:PORT is the only way from an endpoint to its host.
func hasRelay(ep endpoint.Endpoint) bool { return lists.IsJob(ep) || traits.Of(ep).RelaysLocalhost }

// checkGroups fails if a SecurityGroup of the endpoint keeps one of the entries open.
func (m *Manager) checkGroups(ep endpoint.Endpoint, entries []allowlist.Grant) error {
	for _, group := range m.rules.Set().Groups(policydir.Subject(ep)) {
		for _, g := range allowlist.Grants(group.Spec.Egress...) {
			if i := slices.IndexFunc(entries, g.Opens); i >= 0 {
				return api.Errorf(api.FailedPrecondition, "%s stays open, because %s allows %s: deny it instead",
					entries[i], group.Key(), g)
			}
		}
	}
	return nil
}

// hostNames are what users of Docker and podman call the host.
var hostNames = []string{"host.docker.internal", "gateway.docker.internal", "host.containers.internal"}

// RefuseHost returns an error for a rule that names the host, because no rule opens it to a job or a container.
func RefuseHost(rules []spec.GroupEgress, gateways ...netip.Addr) error {
	if len(rules) == 0 { // as for most containers
		return nil
	}
	addresses, err := links.HostAddresses()
	gateways = append(addresses, gateways...)
	for _, g := range allowlist.Grants(rules...) {
		if !g.Protocol.HasPorts() || g.Ports[0].To == 53 { // the firewall has exceptions for ICMP and DNS
			continue
		}
		a := g.Peer.CIDR.Addr()
		isAddress := g.Peer.CIDR.IsSingleIP() && (a.IsLoopback() || slices.Contains(gateways, a))
		isLocalhost := g.Peer.Domain == "localhost" && g.Protocol != spec.TLS // many lists have a bare localhost
		if isAddress || isLocalhost || slices.Contains(hostNames, g.Peer.Domain) {
			return fmt.Errorf("%s is this host, which stays closed. For a TCP port of it, allow localhost:PORT, "+
				"as in allow=localhost:%d, and connect to localhost", g, g.Ports[0].From)
		}
	}
	return err
}
