package cli

import (
	"context"
	"fmt"
	"os"
	"slices"

	"mknet/mknetd/internal/flows/report"
	"mknet/mknetd/internal/kernel/enclosure"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

// confine runs the command in its enclosure.
func (p *Program) confine(ctx context.Context, c *client.Client, j *runJob) (int, error) {
	stdout := os.Stdout
	if j.reach.learn {
		stdout = os.Stderr
	}
	box, err := enclosure.New(stdout, j.who.Files)
	if err != nil {
		return 0, err
	}
	defer box.Close()
	p.warn(slices.Concat(j.allowed.warnings, box.Warnings, changedProgram(j.who, j.command.Args[0])))
	result := j.allowed.job(j.req.ContainerID, j.req.DNS)
	result.Proxies = p.warnOfProxies(j.command.Env)
	relay, err := startRelay(j.account, box.Net, j.ports)
	if err != nil {
		return 0, err
	}
	j.req.NetnsPath = box.NetFile.Name()
	ep, err := p.connect(ctx, c, j.req, box.NetFile)
	if specapi.CodeOf(err) == specapi.AlreadyExists {
		err = fmt.Errorf("--name %s: a running command has this name", j.req.ContainerID)
	}
	if err == nil {
		result.Status, err = box.Run(j.command, j.signals)
		result.RefusedItself = !j.signals.Seen() && box.RefusedItself()
	}
	if result.Relayed = p.closeRelay(relay); err != nil {
		p.disconnect(ctx, c, ep.Generation)
		return 0, err
	}
	return p.finish(ctx, j, ep.Generation, result)
}

// finish reports on a command that has ended, and removes its endpoint.
func (p *Program) finish(ctx context.Context, j *runJob, g endpoint.Generation, result report.Job) (int, error) {
	patience := restartPatience
	if j.signals.Seen() {
		patience = 0 // the user has asked for the end
	} else if text := lacks(j.who, j.user); result.Status != 0 && text != "" {
		fmt.Fprintln(p.Stderr, "mknetd: note:", text)
	}
	c, err := p.daemonAt(j.socket, patience)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	defer p.disconnect(ctx, c, g)
	return p.reportJob(ctx, c, g, j.report, result)
}

func (p *Program) disconnect(ctx context.Context, c *client.Client, g endpoint.Generation) {
	if g.IsZero() {
		return
	}
	if _, err := c.DeleteEndpoint(ctx, g); err != nil {
		p.warn([]string{"mknetd will remove the endpoint later: " + message(err)})
	}
}

// connect makes the endpoint, which has its policy from the first packet.
func (p *Program) connect(ctx context.Context, c *client.Client, req specapi.CreateRequest, ns *os.File) (endpoint.Endpoint, error) {
	ep, err := c.CreateEndpoint(ctx, req, ns)
	if err != nil {
		return ep, err
	}
	same, err := c.SetEndpointPolicy(ctx, ep.Generation, ep.Policy) // only this call returns warnings
	p.warn(same.Warnings)
	return ep, err
}
