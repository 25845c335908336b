package cli

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"mknet/mknetd/internal/loopback"
	"mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/jobports"
	"mknet/mknetd/internal/run/caller"
	"mknet/mknetd/internal/run/child"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

const childMode = endpoint.Multikernel

// childJob is one `mknetd child run` in its supervisor.
type childJob struct {
	*childFlags
	name   string
	reaper *child.Reaper

	allowed runPolicy
	ports   []loopback.Port
	machine child.Machine
	shim    string // path of mk-shim
	socket  string // mknetd's
}

// read checks the arguments and their files, before anything is made.
func (j *childJob) read(cmd *cobra.Command, launcher []string) (err error) {
	if j.allowed, err = j.reach.policy(openForChild); err != nil {
		return err
	}
	if j.ports, err = j.host.ports(j.allowed.HostPorts); err != nil {
		return err
	}
	if j.host.publishesAll() {
		return jobports.ErrAutoForChild
	}
	if j.shim, err = child.Program("mk-shim"); err != nil {
		return err
	}
	if j.socket, err = j.files.socket(cmd); err != nil {
		return err
	}
	j.machine, err = j.newMachine(cmd.Context(), launcher)
	return err
}

// openForChild opens a file as `mknetd run` does. But it leaves inherited descriptors where they
// are, because the launcher may need them.
func openForChild(path string, flag int) (*os.File, error) {
	if strings.HasPrefix(path, "/dev/fd/") || strings.HasPrefix(path, "/proc/self/fd/") {
		return os.OpenFile(path, flag, 0)
	}
	return openerFor(&caller.Caller{})(path, flag)
}

// superviseChild makes the endpoint, runs the child, reports on it, and removes the endpoint.
func (p *Program) superviseChild(ctx context.Context, j *childJob) (int, error) {
	c, err := p.daemonAt(j.socket, startPatience)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	req, err := j.request(ctx, c)
	if err != nil {
		return 0, err
	}
	if len(j.allowed.Spec.Egress) > 0 {
		p.awaitResolver(j.socket)
	}
	ns, err := child.NewNamespace()
	if err != nil {
		return 0, err
	}
	defer ns.Close()
	req.NetnsPath = ns.String()

	// Until here a signal may simply end this process, because there is nothing to clean up.
	untilSignal, release := child.UntilSignal(ctx)
	defer release()
	ep, err := p.connect(ctx, c, req, ns.File)
	defer p.disconnect(ctx, c, ep.Generation)
	if specapi.CodeOf(err) == specapi.AlreadyExists {
		return 0, errNameTaken(j.name)
	}
	if err != nil {
		return 0, err
	}
	if err := j.report.create(openForChild, j.reach.listFiles()); err != nil {
		return 0, err
	}
	relay, err := j.openPorts(ctx, c, ns, ep)
	if err != nil {
		return 0, err
	}
	p.listenForPorts(relay, ep.Generation)
	p.explainReach(j, ep)

	result := j.allowed.job(j.name, ep.DNS)
	result.Gateway = ep.Gateway
	result.Status, err = child.Run(untilSignal, child.Config{
		Endpoint:    ep,
		Machine:     j.machine,
		Reaper:      j.reaper,
		Client:      c,
		Socket:      j.socket,
		Shim:        j.shim,
		BootTimeout: j.bootTimeout,
		Messages:    p.Stderr,
	})
	result.Relayed = p.closeRelay(relay)
	if err != nil {
		return 0, err
	}
	if untilSignal.Err() == nil {
		p.await("mknetd to start", j.socket, restartPatience)
	}
	return p.reportJob(ctx, c, ep.Generation, j.report, result)
}

func errNameTaken(name string) error {
	return fmt.Errorf("the name %s is taken: choose another one, or see mknetd endpoints %[1]s", name)
}

// request returns the ADD for the child, without its namespace.
func (j *childJob) request(ctx context.Context, c *client.Client) (specapi.CreateRequest, error) {
	req := specapi.CreateRequest{
		Attachment: endpoint.Attachment{Network: policy.ChildNetwork, ContainerID: j.name, IfName: "eth0"},
		RequestID:  strings.ToLower(rand.Text()),
		Mode:       childMode,
		HostAccess: endpoint.Deny,
		PodAccess:  endpoint.Deny,
	}
	// In our own network the ADD decides, because it replaces an endpoint whose namespace is gone.
	namesakes, err := c.Endpoints(ctx, specapi.Filter{ContainerID: j.name})
	if err != nil {
		return req, err
	}
	if slices.ContainsFunc(namesakes, func(ep endpoint.Endpoint) bool { return ep.Network != policy.ChildNetwork }) {
		return req, errNameTaken(j.name)
	}
	// Without DNS in the request, the child follows the host's servers.
	dns, err := dnsOfRun(ctx, c)
	if err != nil {
		return req, err
	}
	if slices.Contains(dns.Nameservers, anyServer) {
		req.DNS = dns
	}
	text, err := json.Marshal(j.allowed.Spec)
	req.BasePolicy = endpoint.Policy(text)
	return req, err
}

// explainReach says where a child's list differs from what its user may expect.
func (p *Program) explainReach(j *childJob, ep endpoint.Endpoint) {
	p.warn(j.allowed.Warnings)
	p.noteGateway(ep, j.allowed.HostPorts)
	if j.reach.opensNothing() {
		fmt.Fprintln(p.Stderr, "mknetd: note: without --allow, -f or --learn, the child can connect to nothing")
	}
}
