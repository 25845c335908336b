package subcmd

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/netip"
	"slices"

	"mknet/mknetd/internal/flows/suggest"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// AllFlows returns the records of all pages.
func AllFlows(ctx context.Context, c *client.Client, req specapi.FlowRequest) ([]specapi.Flow, error) {
	var pages [][]specapi.Flow
	err := c.Flows(ctx, req, func(page specapi.FlowPage) error {
		pages = append(pages, page.Flows)
		return nil
	})
	return slices.Concat(pages...), err
}

// PrintSuggestion prints a policy that allows these flows.
func (o Output) PrintSuggestion(
	ctx context.Context, c *client.Client, flows []specapi.Flow, options suggest.Options,
) error {
	host, err := hostByGateway(ctx, c)
	if err != nil {
		return err
	}
	options.Host = host
	result := suggest.From(flows, options)
	if result.Lost > 0 {
		fmt.Fprintln(o.Stderr, "mknetd:", suggest.LossWarning(result.Lost))
	}
	if _, err := io.WriteString(o.Stdout, result.YAML); err != nil {
		return err
	}
	if err := checkSuggestion(result.YAML); err != nil {
		return Exit(ExitDiffers, fmt.Errorf("the policy is too large; shorten it with wildcards or wider CIDRs: %w", err))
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
