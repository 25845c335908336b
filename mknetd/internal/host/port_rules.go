package host

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"mknet/mknetd/internal/kernel/firewall"
)

// Repairing follows a port in Endpoint.Ports while its rules are not whole.
const Repairing = " (repairing)"

// PortRules shows portmap's rules of both families to one reader.
type PortRules struct{ host *Shared }

// PortRules is for the driver of Docker and podman, which calls portmap itself.
func (s *Shared) PortRules() PortRules { return PortRules{s} }

// Changed has a value if Last may have changed.
func (r PortRules) Changed() <-chan struct{} { return r.host.portsRead }

// Last returns the last reading. It runs no program.
func (r PortRules) Last() (all []firewall.Mapping) {
	for _, p := range r.host.ports {
		if last := p.last.Load(); last != nil {
			all = append(all, *last...)
		}
	}
	return all
}

// Read returns the present rules.
func (r PortRules) Read(ctx context.Context) (all []firewall.Mapping, _ error) {
	for _, fw := range r.host.firewall.Families() {
		some, err := fw.Published(ctx)
		if err != nil {
			return nil, err
		}
		all = append(all, some...)
	}
	return all, nil
}

// portsInRepair returns a line for each container that still waits for its rules.
func (s *Shared) portsInRepair() (lines []string) {
	isLost := func(port string) bool { return strings.HasSuffix(port, Repairing) }
	for _, ep := range s.store.List() {
		if slices.ContainsFunc(ep.Ports, isLost) {
			const text = "%s has lost its published ports: another program has removed portmap's rules, and mknetd is restoring them"
			lines = append(lines, fmt.Sprintf(text, ep.PodName()))
		}
	}
	return lines
}
