package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/netip"

	"mknet/mknetd/internal/flows/report"
	"mknet/mknetd/internal/flows/suggest"
	"mknet/mknetd/internal/policy/denylist"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

func (p *Program) suggestPolicy(
	ctx context.Context, c *client.Client, req specapi.FlowRequest, o suggest.Options,
) error {
	flows, err := allFlows(ctx, c, req)
	if err != nil {
		return err
	}
	found, _ := c.FindEndpoints(ctx, req.Endpoint) // its records outlast it
	if len(found) == 1 {
		spec, _ := ownSpec(found[0]) // mknetd has checked it
		o.Ignore = report.Job{Deny: denylist.In(spec)}.IsKnown
	}
	return p.printSuggestion(ctx, c, flows, o)
}

func allFlows(ctx context.Context, c *client.Client, req specapi.FlowRequest) (flows []specapi.Flow, err error) {
	err = c.Flows(ctx, req, func(page specapi.FlowPage) error {
		flows = append(flows, page.Flows...)
		return nil
	})
	return flows, err
}

func (p *Program) printSuggestion(
	ctx context.Context, c *client.Client, flows []specapi.Flow, o suggest.Options,
) error {
	host, err := hostByGateway(ctx, c)
	if err != nil {
		return err
	}
	o.Host = host
	result := suggest.From(flows, o)
	if result.Lost > 0 {
		fmt.Fprintln(p.Stderr, "mknetd:", suggest.LossWarning(result.Lost))
	}
	if _, err := io.WriteString(p.Stdout, result.YAML); err != nil {
		return err
	}
	if err := checkSuggestion(result.YAML); err != nil {
		return &exitError{status: ExitDiffers, err: fmt.Errorf("the policy is too large; shorten it with wildcards or wider CIDRs: %w", err)}
	}
	return nil
}

// hostByGateway returns suggest.Options.Host.
func hostByGateway(ctx context.Context, c *client.Client) (map[netip.Addr]netip.Addr, error) {
	cfg, err := c.Config(ctx)
	if err != nil {
		return nil, err
	}
	host := map[netip.Addr]netip.Addr{}
	for _, pool := range cfg.Pools {
		host[pool.Gateway] = cfg.EgressAddr
	}
	all, err := c.Endpoints(ctx, specapi.Filter{})
	for _, ep := range all { // an IPAM plugin gives other gateways
		if ep.Mode.IsPod() {
			host[ep.Gateway] = cfg.EgressAddr
		}
	}
	return host, err
}

func checkSuggestion(text string) error {
	own, err := policy.ParseOwn([]byte(text))
	if err != nil {
		return err
	}
	compact, err := json.Marshal(own.Spec)
	if len(compact) > endpoint.MaxPolicyBytes {
		return fmt.Errorf("it has %d bytes, at most %d fit", len(compact), endpoint.MaxPolicyBytes)
	}
	return err
}
