package plugin

import (
	"context"
	"errors"
	"fmt"

	"github.com/containernetworking/cni/pkg/types"

	"mknet/mk-cni/internal/delegate"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// delegated is the address that this call's ADD got from an IPAM plugin.
type delegated struct {
	plugin *delegate.Plugin // nil: mknetd's pools give the address
	asked  bool             // the plugin was asked, so a failed ADD must release the address

	ipv6First bool // in the plugin's result
}

// findIPAM looks for the configured IPAM plugin. It returns nil if there is none.
func (c *call) findIPAM() (*delegate.Plugin, error) {
	if !c.conf.Delegates() {
		return nil, nil
	}
	p, err := delegate.Find(c.conf.IPAMType, c.path, c.environ, c.stdin)
	if err == nil {
		p.OnLink(c.conf.IPAMLink)
	}
	return p, err
}

// refuseDuplicate fails if the attachment has an endpoint already. It runs before the IPAM
// plugin, because the release after a failed ADD would free the address of that endpoint.
func (c *call) refuseDuplicate() error {
	if c.ipam.plugin == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.ctx, restartWait+lookupBudget)
	defer cancel()
	list, err := c.daemon.Endpoints(ctx, api.Filter{Network: c.att.Network, ContainerID: c.att.ContainerID, IfName: c.att.IfName})
	if err != nil {
		return fmt.Errorf("look for an endpoint of %s: %w", c.att, err)
	}
	for _, ep := range list {
		if ep.Attachment == c.att && ep.State != endpoint.Deleting {
			return api.Errorf(api.AlreadyExists, "attachment %s already has the endpoint %s (DEL comes first)", c.att, ep.Generation)
		}
	}
	return nil
}

// obtainAddress asks the IPAM plugin for an address and puts it into the request.
func (c *call) obtainAddress(req *api.CreateRequest) error {
	if c.ipam.plugin == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.ctx, ipamAddBudget)
	defer cancel()
	c.ipam.asked = true
	g, err := c.ipam.plugin.Add(ctx)
	if err != nil {
		return err
	}
	asResult := func(g delegate.Grant) *api.IPAMResult {
		c.log.Info("address delegated", "ipam", c.ipam.plugin.Type, "address", g.Address)
		return &api.IPAMResult{Type: c.ipam.plugin.Type, Address: g.Address, Gateway: g.Gateway, Routes: g.Routes, TunedRoutes: g.Tuned}
	}
	if req.IPAM = asResult(g); g.IPv6 != nil {
		req.IPAM6, c.ipam.ipv6First = asResult(*g.IPv6), g.IPv6First
	}
	if req.DNS.IsZero() { // DNS settings of the configuration and the runtime win
		req.DNS = g.DNS
	}
	return nil
}

// giveBack releases the address after a failed ADD, once. It also runs if ctx has ended.
func (c *call) giveBack() error {
	if !c.ipam.asked {
		return nil
	}
	c.ipam.asked = false
	return c.release(context.WithoutCancel(c.ctx), c.ipam.plugin)
}

// release runs the DEL of an IPAM plugin, if there is one.
func (c *call) release(ctx context.Context, p *delegate.Plugin) error {
	if p == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, ipamBudget)
	defer cancel()
	if err := p.Do(ctx, "DEL"); err != nil {
		return fmt.Errorf("release the address: %w", err)
	}
	c.log.Info("address released", "ipam", p.Type)
	return nil
}

// askIPAM runs CHECK, STATUS or GC of the IPAM plugin, if there is one.
func (c *call) askIPAM(verb string) error {
	if verb == "GC" && c.conf.IPAMLink != "" {
		return nil // the plugin knows the attachments by other names, and would release all
	}
	p, err := c.findIPAM()
	if p == nil || err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.ctx, ipamBudget)
	defer cancel()
	return p.Do(ctx, verb)
}

// ipamStatus runs the STATUS of the IPAM plugin and returns an error with a code of STATUS.
func (c *call) ipamStatus() error {
	err := c.askIPAM("STATUS")
	if err == nil {
		return nil
	}
	code := types.ErrPluginNotAvailable
	var said *delegate.Error
	if errors.As(err, &said) && said.Code == types.ErrLimitedConnectivity {
		code = types.ErrLimitedConnectivity
	}
	return types.NewError(code, err.Error(), "")
}
