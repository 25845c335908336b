package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"

	"mknet/mknetd/internal/policy/jobports"
	"mknet/mknetd/internal/run/child"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

// openPorts starts the relay of `mknetd run` for a child.
func (j *childJob) openPorts(
	ctx context.Context, c *client.Client, ns *child.Namespace, ep endpoint.Endpoint,
) (*jobports.Job, error) {
	user, err := findAccount("")
	if err != nil {
		return nil, err
	}
	if len(j.ports) > 0 {
		// The policy also judges packets between child and gateway, whose address only the ADD tells.
		text, err := json.Marshal(jobports.WithRules(j.allowed.Spec, ep.Gateway, j.ports))
		if err == nil {
			_, err = c.SetEndpointPolicy(ctx, ep.Generation, endpoint.Policy(text))
		}
		if err != nil {
			return nil, fmt.Errorf("allow the ports: %w", err)
		}
	}
	config := jobports.Config{Host: hostAs(user), Inside: ns, Child: ep.Address, Gateway: ep.Gateway}
	return jobports.Start(config, jobports.Set{Ports: j.ports})
}

// noteGateway says where a child finds these ports of the host.
func (p *Program) noteGateway(ep endpoint.Endpoint, ports []uint16) {
	if len(ports) > 0 {
		fmt.Fprintf(p.Stderr, "mknetd: note: the child reaches this host's localhost:%d at its gateway, %s\n",
			ports[0], netip.AddrPortFrom(ep.Gateway, ports[0]))
	}
}
