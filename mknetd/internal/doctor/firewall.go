package doctor

import (
	"context"
	"fmt"

	"mknet/mknetd/internal/firewall"
	"mknet/mknetd/internal/links"
)

// Solutions for the firewall's causes in GET /v1/daemon/health.
const (
	portsLostRemedy    = "restart the container; with podman: podman network reload --all"
	tableRefusedRemedy = "look for a table that has a name of iptables but other hooks or priorities, and rename it: nft list chains ip"
)

// checkDenials names rules of the administrator that refuse packets of endpoints. They may be
// meant, but nothing else tells why such a container has no network.
func checkDenials(ctx context.Context, n *Node) (found []Finding) {
	if len(n.endpoints) == 0 {
		return nil
	}
	egress, _ := links.New().Egress(n.Config.Egress) // checkHealth reports a missing egress
	for _, d := range firewall.Denials(ctx, egress.Names(), n.endpoints) {
		found = append(found, Finding{
			What: fmt.Sprintf("a rule of the host's firewall applies to %s, and has refused %s packets: -A %s %s", more(Name(d.Endpoints[0]), len(d.Endpoints)), d.Packets, d.Chain, d.Rule),
			Do:   "nothing if you want that. Otherwise change the rule, which wins over mknet's: iptables -vnL " + d.Chain,
		})
	}
	return found
}
