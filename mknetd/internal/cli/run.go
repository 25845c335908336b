package cli

import (
	"cmp"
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
Exit status: that of the command, or 128 plus the signal that ended it; 125 run
failed; 126 the command cannot start; 127 the command does not exist.`

const (
	runNetwork = "run"
	// runPatience lets a command outlast a restart of mknetd.
	runPatience = 30 * time.Second
	// A slow host may need longer than one ADD to load the programs for tls or IPv6.
	runTries, runPause = 5, 200 * time.Millisecond
)

// runFlags are the flags of `mknetd run`.
type runFlags struct {
	files                  configFlags
	allow                  []string
	file, user, name, pool string
	private, learn         bool
}

func (p *Program) runCommand() *cobra.Command {
	var f runFlags
	cmd := &cobra.Command{
		Use: "run [--allow DOMAIN]... -- COMMAND [ARGUMENT]...", Short: "run a command that reaches only some domain names", Long: runHelp,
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
	flags.StringSliceVar(&f.allow, "allow", nil, "allow this DOMAIN; may be given again, or as a list with commas")
	flags.BoolVar(&f.private, "private", false, privateHelp)
	flags.StringVarP(&f.file, "filename", "f", "", "begin with the policy in this file, as for policy set")
	flags.BoolVar(&f.learn, "learn", false, "allow all, and print the policy that the command needed; its own output goes to standard error")
	flags.StringVarP(&f.user, "user", "u", "", "run as USER or UID[:GID] (default: the user of sudo, else nobody)")
	flags.StringVar(&f.name, "name", "", "name of the endpoint, for other commands (default: run- and random letters)")
	flags.StringVar(&f.pool, "pool", "", "pool that gives the address (default: that of pods)")
	return cmd
}

func (p *Program) run(cmd *cobra.Command, f runFlags, args []string) (status int, err error) {
	if len(args) == 0 {
		return 0, errors.New("name a command: mknetd run --allow example.org -- curl https://example.org")
	}
	spec, err := f.policy()
	if err != nil {
		return 0, err
	}
	req, err := f.request(spec)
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

	stdout := os.Stdout
	if f.learn {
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
	flows := specapi.FlowRequest{Endpoint: ep.Generation.String()}
	if err := p.listDenied(ctx, c, flows, denials{spec: spec, search: append(req.DNS.Search, req.DNS.Domain), audits: !f.learn}); err != nil { // the command's status counts more
		p.warn([]string{"cannot list what was denied: " + message(err)})
	}
	if f.learn {
		err = p.suggestPolicy(ctx, c, flows, false)
	}
	return status, err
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

func (f runFlags) policy() (spec policy.SecurityGroupSpec, _ error) {
	if f.file == "-" {
		return spec, errors.New("-f -: standard input is the command's, so name a file")
	}
	if f.file != "" {
		text, err := readLimited(nil, f.file)
		if err != nil {
			return spec, err
		}
		own, err := policy.ParseOwn(text)
		if err != nil {
			return spec, fmt.Errorf("%s: %w", visible(f.file), err)
		}
		spec = own.Spec
	}
	rules, err := parseTargets(f.allow, f.private)
	if err != nil {
		return spec, fmt.Errorf("--allow %w", err)
	}
	spec = spec.Allowing(rules...)
	spec.EgressDefault = cmp.Or(spec.EgressDefault, policy.Reject)
	if !f.learn {
		return spec, nil
	}
	spec.EgressDefault = policy.Audit
	rules, err = parseTargets([]string{"*"}, true) // so the records have the server name of each connection
	return spec.Allowing(rules...), err
}
