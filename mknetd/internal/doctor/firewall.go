package doctor

import (
	"context"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"

	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/quote"
	"mknet/spec/endpoint"
)

// Solutions for the firewall's causes in GET /v1/daemon/health.
const (
	portsLostRemedy    = "have the runtime make its network again. With containerd: restart the container; with podman 4: podman network reload --all; with Kubernetes: delete the pod; with Nomad: nomad alloc stop"
	tableRefusedRemedy = "look for a table that has a name of iptables but other hooks or priorities, and rename it: nft list chains"
)

// checkDenials names rules of the administrator that refuse packets of endpoints. They may be
// meant, but nothing else tells why such a container has no network.
func checkDenials(ctx context.Context, n *Input) (found []Finding) {
	if len(n.endpoints) == 0 {
		return nil
	}
	if n.named {
		n.noteUnreadableRules(ctx)
	}
	for _, d := range n.denials() {
		found = append(found, Finding{
			What: fmt.Sprintf("a rule of the host's firewall applies to %s, and has refused %s packets: -A %s %s", more(Name(d.Endpoints[0]), len(d.Endpoints)), d.Packets, d.Chain, d.Rule),
			Do:   "nothing if you want that. Otherwise change the rule, which wins over mknet's: " + d.Program + " -vnL " + quote.Word(d.Chain),
		})
	}
	if n.Config.PodPath == "host" {
		return found
	}
	direct := slices.DeleteFunc(slices.Clone(n.endpoints), func(ep endpoint.Endpoint) bool { return !ep.Mode.IsPod() || ep.Bandwidth != nil })
	for _, d := range firewall.Bypassed(ctx, direct) {
		found = append(found, Finding{
			What: fmt.Sprintf("packets between pods, such as from %s to %s, bypass a rule of the host's firewall: -A %s %s", Name(d.Endpoints[0]), Name(d.Endpoints[1]), d.Chain, d.Rule),
			Do:   "set podPath: host in " + n.ConfigAt + " and restart mknetd. If the rule is only about other machines, add their interface to it",
		})
	}
	return found
}

// noteUnreadableRules records a failure of iptables, because firewall.Denials takes that for an empty chain.
func (n *Input) noteUnreadableRules(ctx context.Context) {
	for _, f := range n.families() {
		list := exec.CommandContext(ctx, firewall.Command(f), "-w", "-S", "FORWARD")
		if err := list.Run(); err != nil {
			n.cannotRun(fmt.Sprintf("%s: %v", list, err), runAllChecks)
		}
	}
}

// asksHost returns true if a DNS server of the endpoint is an address of the host in this family.
func (n *Input) asksHost(ep endpoint.Endpoint, f endpoint.Family) bool {
	return slices.ContainsFunc(ep.DNS.Nameservers, func(server string) bool {
		addr, err := netip.ParseAddr(server)
		if err != nil || addr.IsLoopback() || endpoint.FamilyOf(addr) != f {
			return false
		}
		if _, known := n.ofHost[addr]; !known {
			n.ofHost[addr], _ = links.New().HasAddress(addr) // false after an error
		}
		return n.ofHost[addr]
	})
}
