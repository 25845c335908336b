package check

import (
	"context"
	"errors"
	"fmt"
	"time"

	"mknet/internal/child/probe"
	"mknet/internal/job/exitstatus"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func (c *checker) bootFirst(ctx context.Context) error {
	if err := c.startChild(ctx, c.first.endpoint); err != nil {
		return err
	}
	c.result.BootSeconds = c.child.took.Seconds()
	c.noteVersion("childKernel", c.child.hello.Kernel.Release)
	c.noteVersion("mk-agent", c.child.hello.Version)
	return nil
}

func (c *checker) compareKernels(context.Context) error {
	if c.child.hello.Kernel.BootID == c.host.BootID {
		return errors.New("the job has the host's boot ID, so the launcher has started no kernel")
	}
	if c.child.hello.Kernel.MountedID || c.host.MountedID {
		c.note("a boot ID is a mounted file, so the child may be a container on the host's kernel")
	}
	return nil
}

// binding returns the binding of the running child, which has a shim. For a child with a NIC, it is empty.
func (c *checker) binding(ctx context.Context) (*endpoint.Binding, error) {
	if c.Link.Mode.HasNIC() {
		return &endpoint.Binding{Shim: &endpoint.Process{}}, nil
	}
	ep, err := c.Client.GetEndpoint(ctx, c.child.endpoint.Generation)
	if err != nil {
		return nil, err
	}
	if ep.Binding == nil || ep.Binding.ID != ep.ContainerID || ep.Binding.Shim == nil {
		return nil, errors.New("mknetd has not bound the endpoint to the child and its shim")
	}
	return ep.Binding, nil
}

// checkBinding tries to take the running child's endpoint, as another child and as another boot of this one.
func (c *checker) checkBinding(ctx context.Context) error {
	bound, err := c.binding(ctx)
	if err != nil {
		return err
	}
	for _, rival := range []endpoint.Sandbox{
		{ID: bound.ID + "-rival", Generation: bound.Generation},
		{ID: bound.ID, Generation: bound.Generation + "-rival"},
	} {
		selector := api.Selector{Generation: c.child.endpoint.Generation}
		_, err := c.Client.Bind(ctx, api.BindRequest{Selector: selector, Sandbox: rival}, nil)
		if err == nil {
			return errors.New("mknetd has given the endpoint of a running child to another child")
		}
		if api.CodeOf(err) != api.FailedPrecondition {
			return err
		}
	}
	return nil
}

// cutPower stops the child's kernel without a word to its agent.
func (c *checker) cutPower(ctx context.Context) error {
	if c.child.lost {
		return errNoChild
	}
	if err := context.Cause(c.child.life); err != nil {
		return fmt.Errorf("before the power cut: %w", err)
	}
	ctx, cancel := c.limit(ctx, c.BootTimeout) // some launchers outlast their kernel
	defer cancel()
	began := time.Now()
	err := c.child.ask(ctx, probe.Request{PowerOff: &c.host}) // only a failure gets a reply
	if err != nil && c.child.life.Err() == nil && ctx.Err() == nil {
		return err
	}
	if c.BootTimeout > 0 && time.Since(began) > c.BootTimeout {
		c.note("the launcher does not end with its kernel, so only --boot-timeout ends a job after a power cut")
	}
	return c.awaitEnd(ctx, exitstatus.Crashed)
}

func (c *checker) endJob(ctx context.Context) error {
	if c.child.lost {
		return errNoChild
	}
	ctx, cancel := c.limit(ctx, 0)
	defer cancel()
	c.child.stdio.Close()
	return c.awaitEnd(ctx, probe.ExitStatus)
}

// awaitEnd checks that the child ends with this status, and that its launcher and its endpoint are free afterwards.
func (c *checker) awaitEnd(ctx context.Context, status int) error {
	b := c.child
	select {
	case <-b.life.Done():
	case <-ctx.Done():
		return fmt.Errorf("the host has not noticed the child's end: %w", context.Cause(ctx))
	}
	if err := errors.Join(b.err, b.stop()); err != nil {
		return err
	}
	if b.status != status {
		return fmt.Errorf("the child has ended with status %d instead of %d", b.status, status)
	}
	ep, err := c.Client.GetEndpoint(ctx, b.endpoint.Generation)
	if err == nil && ep.Binding != nil {
		return errors.New("the endpoint is still bound to the child that has ended")
	}
	return err
}

// bootAgain boots a new child on the first attachment, and tries its binding and its network.
func (c *checker) bootAgain(ctx context.Context) error {
	if err := c.startChild(ctx, c.first.endpoint); err != nil {
		return err
	}
	return c.withChild(ctx, 0, func(ctx context.Context) error {
		if _, err := c.binding(ctx); err != nil {
			return err
		}
		return c.child.exchange(ctx)
	})
}
