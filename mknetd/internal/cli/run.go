package cli

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"mknet/mknetd/internal/flows/report"
	"mknet/mknetd/internal/kernel/enclosure"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

const runHelp = `Run gives a command a network of its own. The command reaches only the domains that
you allow, and not this host. Afterwards run lists what was denied, and removes the
network and all processes of the command.

  mknetd run --allow example.org -- curl https://example.org
  mknetd run --learn -- make deps > policy.yaml
  mknetd run -f policy.yaml -- make deps

Run confines only the network. The command has its user's files, and the Unix sockets
among them, such as Docker's. It has no capabilities, cannot use sudo, and cannot
reach mknetd's socket. ` + targetHelp + `
Exit status: that of the command, or 128 plus the signal that ended it; 123 with
--fail-on-denial; 125 run failed; 126 the command cannot start; 127 it does not exist.`

const (
	runNetwork = "run"
	// runPatience lets a command outlast a restart of mknetd.
	runPatience = 30 * time.Second
	// A slow host may need longer than one ADD to load the programs for tls or IPv6.
	runTries, runPause = 5, 200 * time.Millisecond
)

// runFlags are the flags of `mknetd run`.
type runFlags struct {
	files            configFlags
	reach            policyFlags
	report           reportFlags
	user, name, pool string
}

func (p *Program) runCommand() *cobra.Command {
	var f runFlags
	cmd := &cobra.Command{
		Use: "run [--allow LIST]... -- COMMAND [ARGUMENT]...", Short: "run a command that reaches only some domain names", Long: runHelp,
		RunE: func(cmd *cobra.Command, args []string) error {
			status, err := p.run(cmd, f, args)
			if err != nil {
				return &exitError{status: enclosure.StatusFailed, err: err}
			}
			if status == 128+int(syscall.SIGINT) { // a shell ends its script only if we die of the signal, too
				_ = syscall.Tgkill(os.Getpid(), syscall.Gettid(), syscall.SIGINT)
			}
			return &exitError{status: status}
		},
	}
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error {
		return &exitError{status: enclosure.StatusFailed, err: fmt.Errorf("%w (see mknetd run --help)", err)}
	})
	f.files.register(cmd, false)
	flags := cmd.Flags()
	flags.SetInterspersed(false) // later flags are the command's
	f.reach.register(flags)
	f.report.register(flags)
	flags.StringVarP(&f.user, "user", "u", "", "run as USER or UID[:GID] (default: the user of sudo, else nobody)")
	flags.StringVar(&f.name, "name", "", "name of the endpoint, for other commands (default: run- and random letters)")
	flags.StringVar(&f.pool, "pool", "", "pool that gives the address (default: that of pods)")
	return cmd
}

func (p *Program) run(cmd *cobra.Command, f runFlags, args []string) (status int, err error) {
	if len(args) == 0 {
		return 0, errors.New("name a command: mknetd run --allow example.org -- curl https://example.org")
	}
	open := func(path string, flag int) (*os.File, error) { return os.OpenFile(path, flag, 0o666) }
	allowed, err := f.reach.policy(open)
	if err != nil {
		return 0, err
	}
	req, err := f.request(allowed.spec)
	if err != nil {
		return 0, err
	}
	if os.Geteuid() != 0 {
		return 0, fmt.Errorf("make a network namespace: %w", os.ErrPermission)
	}
	socket, err := f.files.socket(cmd)
	if err != nil {
		return 0, err
	}
	ctx := cmd.Context()
	if req.DNS, err = dnsOfRun(ctx, socket); err != nil {
		return 0, err
	}
	user, err := findAccount(f.user)
	if err == nil {
		err = user.keepFrom(socket)
	}
	if err != nil {
		return 0, err
	}
	c, err := client.New("unix://"+socket, client.WithPatience(runPatience))
	if err != nil {
		return 0, err
	}
	defer c.Close()

	if err := f.report.create(open); err != nil {
		return 0, err
	}
	p.warn(allowed.warnings)
	proxies := p.warnOfProxies(user.environment())
	stdout := os.Stdout
	if f.reach.learn {
		stdout = os.Stderr
	}
	box, err := enclosure.New(args, user.environment(), stdout)
	if err != nil {
		return 0, err
	}
	defer box.Close()
	req.NetnsPath = box.Net.Name()
	ep, err := p.connect(ctx, c, req, box.Net)
	if !ep.Generation.IsZero() {
		defer func() {
			if _, err := c.DeleteEndpoint(ctx, ep.Generation); err != nil {
				p.warn([]string{"mknetd will remove the endpoint later: " + message(err)})
			}
		}()
	}
	if err != nil {
		return 0, err
	}
	if status, err = box.Run(enclosure.Command{User: user.Credential, Files: nameFiles(req.DNS)}); err != nil {
		return 0, err
	}
	return p.reportJob(ctx, c, ep.Generation, f.report, report.Job{
		Name: req.ContainerID, Status: status, Spec: allowed.spec, Learns: f.reach.learn, Search: append(req.DNS.Search, req.DNS.Domain), Proxies: proxies,
	})
}

// connect makes the endpoint, which has its policy from the first packet.
func (p *Program) connect(ctx context.Context, c *client.Client, req specapi.CreateRequest, ns *os.File) (endpoint.Endpoint, error) {
	ep, err := c.CreateEndpoint(ctx, req, ns)
	for try := 1; try < runTries && specapi.CodeOf(err) == specapi.Unavailable; try++ {
		time.Sleep(runPause)
		ep, err = c.CreateEndpoint(ctx, req, ns)
	}
	if specapi.CodeOf(err) == specapi.AlreadyExists {
		return ep, fmt.Errorf("--name %s: a running command has this name", req.ContainerID)
	}
	if err != nil {
		return ep, err
	}
	same, err := c.SetEndpointPolicy(ctx, ep.Generation, ep.Policy) // only this call returns warnings
	p.warn(same.Warnings)
	return ep, err
}

func (f runFlags) request(spec policy.SecurityGroupSpec) (specapi.CreateRequest, error) {
	id := strings.ToLower(rand.Text())
	req := specapi.CreateRequest{
		Attachment: endpoint.Attachment{Network: runNetwork, ContainerID: f.name, IfName: "eth0"}, RequestID: id,
		Mode: endpoint.Veth,
		Pool: f.pool, IPMasq: true, NoDNAT: true, HostAccess: endpoint.Deny,
	}
	if f.name == "" {
		req.ContainerID = "run-" + id[:8]
	} else if err := endpoint.ValidateIdentifier("--name", f.name); err != nil {
		return req, err
	}
	text, err := json.Marshal(spec)
	req.BasePolicy = endpoint.Policy(text)
	return req, err
}
