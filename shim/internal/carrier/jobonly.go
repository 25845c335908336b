package carrier

import (
	"context"
	"errors"
	"fmt"

	"mknet/shim/internal/binding"
	"mknet/shim/tun"
	"mknet/spec/endpoint"
	"mknet/spec/pump"
)

// agentHasTUNError ends a shim of RunJobOnly, like a wrong version. Such an agent would start its command without
// a network.
type agentHasTUNError struct{}

func (agentHasTUNError) Error() string {
	return "the child's mk-agent does not configure its NIC: make its initramfs again, with mknetd child initrd"
}

func (agentHasTUNError) Unwrap() error { return &pump.MismatchError{Field: pump.Version} }

// RunJobOnly is Run for a child whose packets take its NIC. The sessions carry only the NIC's settings and the job.
// Such an endpoint has no TUN, so the shim neither binds it nor reports counters.
func (c *Carrier) RunJobOnly(ctx context.Context, joined func(endpoint.Endpoint)) error {
	c.announce()
	defer c.announce()
	err := c.carryJob(ctx, joined)
	c.setEnded(err)
	return err
}

func (c *Carrier) carryJob(ctx context.Context, joined func(endpoint.Endpoint)) error {
	c.cfg.Daemon = asBound{Daemon: c.cfg.Daemon, sandbox: c.cfg.Request.Sandbox}
	gen := c.cfg.Request.Select.Generation
	ep, err := c.cfg.Daemon.GetEndpoint(ctx, gen)
	if err != nil {
		return fmt.Errorf("read endpoint %s: %w", gen, err)
	}
	if !ep.Mode.HasNIC() {
		return &binding.MismatchError{Problem: fmt.Sprintf("it has the mode %s, and so no NIC", ep.Mode)}
	}
	queue, err := tun.None()
	if err != nil {
		return err
	}
	c.binding = &binding.Binding{Endpoint: ep, Queue: queue}
	c.note(c.binding)
	joined(ep)
	defer c.followDaemon(ctx, gen)()
	err = c.carry(ctx)
	return errors.Join(err, c.binding.Close())
}

// asBound shows an endpoint with a NIC as bound to our sandbox. The shim then ends only with the endpoint itself.
type asBound struct {
	binding.Daemon
	sandbox endpoint.Sandbox
}

func (d asBound) GetEndpoint(ctx context.Context, gen endpoint.Generation) (endpoint.Endpoint, error) {
	ep, err := d.Daemon.GetEndpoint(ctx, gen)
	ep.Binding = &endpoint.Binding{Sandbox: d.sandbox}
	return ep, err
}
