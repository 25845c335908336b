package lineapi

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// method has a handler, and the parts of the endpoint that a request must have.
type method struct {
	do                         func(*Call, context.Context) error
	attachment, sandbox, netns bool
}

var methods = map[string]method{
	"PROVISION": {do: (*Call).provision, attachment: true, sandbox: true},
	"BIND":      {do: (*Call).bind, sandbox: true, netns: true},
	"ATTACH":    {do: (*Call).attach, sandbox: true, netns: true},
	"REPORT":    {do: (*Call).report, sandbox: true},
	"RELEASE":   {do: (*Call).release, sandbox: true},
	"UNBIND":    {do: (*Call).release, sandbox: true},
	"ADD":       {do: (*Call).add, attachment: true, netns: true},
	"CHECK":     {do: (*Call).check, attachment: true, netns: true},
	"DEL":       {do: (*Call).del, attachment: true},
}

func (m method) validate(w wireEndpoint) error {
	err := api.Selector{NetnsPath: w.Netns}.Validate()
	if m.netns && w.Netns == "" {
		err = api.Errorf(api.InvalidArgument, "netns: must not be empty")
	}
	if m.attachment {
		err = cmp.Or(err, w.attachment().Validate())
	}
	if m.sandbox {
		err = cmp.Or(err, w.sandbox().Validate())
		if _, bad := endpoint.ParseGeneration(w.SandboxGeneration); err == nil && bad != nil {
			err = api.Errorf(api.InvalidArgument, "sandbox %v", bad)
		}
	}
	return err
}

func (c *Call) provision(ctx context.Context) error {
	names := c.in.attachment()
	ep, err := c.byAttachment()
	if c.in.Netns == "" && (err != nil || ep.State != endpoint.Ready) {
		if err := c.provisionNew(ctx); api.CodeOf(err) != api.AlreadyExists {
			return err
		}
		ep, err = c.byAttachment() // a concurrent call has made it
	}
	if c.in.Netns != "" && api.CodeOf(err) == api.NotFound {
		// The runtime always asks for mktun0, and CNI has usually made eth0.
		if ep, err = c.byNamespace(); err == nil && ep.Namespace.Owned {
			err = api.Errorf(api.AlreadyExists, "namespace %s: belongs to %s", c.in.Netns, ep.Attachment)
		}
	}
	if err != nil {
		return recode(err, api.StaleIdentity, api.AlreadyExists)
	}
	return c.bindAs(ctx, ep, names)
}

func (c *Call) provisionNew(ctx context.Context) error {
	req := api.ProvisionRequest{CreateRequest: c.createRequest(), Sandbox: c.in.sandbox()}
	made, err := c.creator.Provision(ctx, req, c.peer)
	if err != nil {
		return err
	}
	if err = ctx.Err(); err == nil { // the runtime sends no RELEASE after a timeout
		err = c.bindAs(ctx, made.Endpoint, c.in.attachment())
	}
	if err != nil {
		return errors.Join(err, c.engine.UndoProvision(ctx, made.Endpoint.Generation, made.Nonce, c.peer))
	}
	return nil
}

func (c *Call) bind(ctx context.Context) error {
	ep, err := c.byNamespace()
	if err = cmp.Or(err, c.checkGeneration(ep)); err != nil {
		return err
	}
	return c.bindAs(ctx, ep, endpoint.Attachment{})
}

func (c *Call) bindAs(ctx context.Context, ep endpoint.Endpoint, names endpoint.Attachment) error {
	if !ep.Mode.HasShim() {
		return api.Errorf(api.FailedPrecondition, "namespace %s: got network %s (mode %s), which is not for child kernels: make the runtime's CNI file the first in /etc/cni/net.d",
			ep.Namespace.Path, ep.Network, ep.Mode)
	}
	ep, err := c.engine.BindRuntime(ctx, ep.Generation, c.in.sandbox(), names, c.peer)
	if err == nil {
		c.answer(ctx, ep)
	}
	return err
}

func (c *Call) attach(ctx context.Context) error {
	err := c.bind(ctx)
	if err == nil {
		c.Queue, err = c.engine.AttachRuntime(ctx, c.out.Generation, c.in.sandbox(), c.peer)
	}
	return err
}

func (c *Call) report(ctx context.Context) error {
	if states := []string{endpoint.RuntimeReady, endpoint.RuntimeDegraded, endpoint.RuntimeDisconnected}; !slices.Contains(states, c.in.State) {
		return api.Errorf(api.InvalidArgument, "state %.64q: must be one of %v", c.in.State, states)
	}
	// A report comes after every 256 packets, so search all endpoints only to choose an error.
	err := c.engine.ReportRuntime(c.in.Generation, api.CountersReport{Sandbox: c.in.sandbox(), Counters: c.in.counters()}, c.in.State)
	if code := api.CodeOf(err); code != api.NotFound && code != api.StaleGeneration {
		return recode(err, api.FailedPrecondition, staleCounter)
	}
	if bound, err := c.bySandbox(ctx); len(bound) == 0 {
		return cmp.Or[error](err, api.Errorf(api.NotFound, "sandbox %s: has no endpoint", c.in.SandboxID))
	}
	return recode(err, api.NotFound, api.StaleGeneration)
}

// release serves RELEASE and UNBIND. An endpoint from CNI stays until its DEL.
func (c *Call) release(ctx context.Context) error {
	bound, failed := c.bySandbox(ctx)
	for _, ep := range bound {
		c.Name = records.Name(ep)
		var err error
		if c.Method == "RELEASE" && ep.Namespace.Owned {
			_, err = c.engine.Release(ctx, api.ReleaseRequest{Generation: ep.Generation, Sandbox: c.in.sandbox()}, c.peer)
		} else {
			err = c.engine.Unbind(ctx, ep.Generation, api.UnbindRequest{Sandbox: c.in.sandbox()}, c.peer)
		}
		if api.CodeOf(err) != api.NotFound {
			failed = errors.Join(failed, err)
		}
	}
	return failed
}

func (c *Call) add(ctx context.Context) error {
	ep, err := c.creator.Create(ctx, c.createRequest(), nil, c.peer)
	if api.CodeOf(err) == api.AlreadyExists {
		if old, other := c.byAttachment(); other == nil && old.Mode.HasShim() && !old.Namespace.Owned {
			ep, err = old, nil
		}
	}
	if err == nil {
		c.answer(ctx, ep)
	}
	return err
}

func (c *Call) check(ctx context.Context) error {
	ep, err := c.byAttachment()
	if err = cmp.Or(err, c.checkGeneration(ep)); err != nil {
		return err
	}
	checked, err := c.engine.Check(ctx, ep.Generation, api.Selector{})
	if err != nil {
		return err
	}
	if len(checked.Faults) > 0 {
		return api.Retryablef(api.FailedPrecondition, "endpoint %s: %s", ep.Generation, checked.Faults[0])
	}
	c.answer(ctx, checked.Endpoint)
	return nil
}

func (c *Call) del(ctx context.Context) error {
	ep, err := c.byAttachment()
	switch {
	case api.CodeOf(err) == api.NotFound:
		return nil
	case err != nil:
		return err
	case c.in.Generation != ep.Generation:
		return otherGeneration(ep)
	case ep.Binding != nil:
		return api.Retryablef(api.FailedPrecondition, "endpoint %s: is bound to sandbox %s: RELEASE it first", ep.Generation, ep.Binding.Sandbox)
	}
	_, err = c.engine.Delete(ctx, api.DeleteRequest{Selector: api.Selector{Generation: ep.Generation}}, nil, c.peer)
	return err
}

func (c *Call) createRequest() api.CreateRequest {
	return api.CreateRequest{Attachment: c.in.attachment(), Mode: endpoint.Multikernel, NetnsPath: c.in.Netns}
}

// answer includes the counters, because a restarted runtime must continue them.
func (c *Call) answer(ctx context.Context, ep endpoint.Endpoint) {
	last, _ := c.engine.Counters(ctx, ep.Generation) // zero before the first report
	c.Name = records.Name(ep)
	c.out = toWire(ep, last.Counters, c.in.Netns)
	if c.method.attachment { // plugin and runtime may know one endpoint by different names
		c.out.Network, c.out.ContainerID, c.out.IfName = c.in.Network, c.in.ContainerID, c.in.IfName
	}
}
