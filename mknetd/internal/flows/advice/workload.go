// Package advice finds the denials that a workload has suffered from, and the rules that would cure them.
// It serves the report of a job, `flows --suggest`, and the networks of Docker and podman that learn.
package advice

import (
	"net/netip"

	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/policy"
)

// Workload has flow records, and what is known about their source. Each field may be empty.
type Workload struct {
	Name    string // only a job has one
	Flows   []api.Flow
	Spec    policy.SecurityGroupSpec
	Deny    allowlist.Denials
	Learns  bool       // learning has set `egressDefault: audit`, so audited flows count as allowed
	Search  []string   // its search domains
	Proxies []Proxy    // those in its variables that mknetd does not know
	Gateway netip.Addr // of a child kernel, where it reaches the host's localhost

	HostProxies []string // the entries of the key proxy
}

// isGateway reports whether a flow's peer stands for the host's localhost.
func (w Workload) isGateway(peer netip.Addr) bool { return peer.IsValid() && peer == w.Gateway }

// IsToLocalhost reports whether a child has tried a port of the host's localhost.
func (w Workload) IsToLocalhost(f api.Flow) bool {
	isTCP := f.Protocol == policy.TCP.String() || f.Protocol == api.FlowTLS
	return w.isGateway(f.Peer) && isTCP && f.Direction == policy.Egress.String() && f.Note != api.FlowMidstream
}
