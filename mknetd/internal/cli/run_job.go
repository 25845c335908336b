package cli

import (
	"context"
	"fmt"
	"os"
	"slices"

	"mknet/mknetd/internal/flows/report"
	"mknet/mknetd/internal/loopback"
	"mknet/mknetd/internal/policy/jobports"
	"mknet/mknetd/internal/run/enclosure"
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
	p.warn(slices.Concat(j.allowed.Warnings, box.Warnings, changedProgram(j.who, j.command.Args[0])))
	result := j.allowed.job(j.req.ContainerID, j.req.DNS)
	result.Proxies = p.warnOfProxies(j.command.Env)
	first := jobports.Set{Ports: j.ports, Auto: j.host.publishesAll()}
	relay, err := jobports.Start(jobports.Config{Host: hostAs(j.account), Inside: box.Net}, first)
	if err != nil {
		return 0, err
	}
	j.req.NetnsPath = box.NetFile.Name()
	ep, err := p.connect(ctx, c, j.req, box.NetFile)
	if specapi.CodeOf(err) == specapi.AlreadyExists {
		err = fmt.Errorf("--name %s: a running command has this name", j.req.ContainerID)
	}
	if err == nil {
		p.listenForPorts(relay, ep.Generation)
		result, err = p.runWatched(ctx, box, j, ep.Generation, relay, result)
	}
	result.Relayed = p.closeRelay(relay)
	if err != nil {
		p.disconnect(ctx, c, ep.Generation)
		return 0, err
	}
	return p.finish(ctx, j, ep.Generation, result)
}

// runWatched runs the command. It returns the job with its status and its refused ports.
func (p *Program) runWatched(
	ctx context.Context, box *enclosure.Enclosure, j *runJob,
	g endpoint.Generation, relay *jobports.Job, job report.Job,
) (_ report.Job, err error) {
	refusals, _ := loopback.WatchRefusals(box.Net) // without CAP_NET_RAW, only a hint is missing
	defer refusals.Close()
	refusedPorts := func() []uint16 { return relay.WithoutRelayed(refusals.Ports()) }
	job.Status, err = p.runWithDenials(ctx, box, j, &denials{
		socket:       j.socket,
		next:         specapi.FlowRequest{Endpoint: g.String()},
		job:          report.Running{Job: job},
		refusedPorts: refusedPorts,
	})
	if job.Learns || !j.signals.Seen() {
		job.RefusedPorts = portsToAdvise(refusedPorts(), job)
	}
	return job, err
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
