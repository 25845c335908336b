package cli

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"mknet/mknetd/internal/loopback"
	"mknet/mknetd/internal/run/caller"
	"mknet/mknetd/internal/run/enclosure"
	"mknet/mknetd/internal/run/exitstatus"
	"mknet/mknetd/internal/system/capability"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

const runHelp = `Run gives a command a network of its own. The command reaches only the domains that
you allow, and not this host. Afterwards run lists what was denied, and removes the
network and all processes of the command.

  mknetd run --allow example.org -- curl https://example.org
  mknetd run --learn-into allowed.txt -- make deps
  mknetd run --strict -f allowed.txt -- make deps
  mknetd run --allow localhost:5432 -p 3000 -- npm run dev

Start it as yourself: it calls sudo, and the command keeps your PATH and variables.
The command cannot use sudo, mknetd, D-Bus or Docker. But without --strict it can
change your files and use programs such as tmux, which lead around the list.
It finds its denials in the file that MKNET_DENIALS names.

` + targetHelp + `
Exit status: that of the command, or 128 plus the signal that ended it; 123 with
--fail-on-denial; 125 run failed; 126 the command cannot start; 127 it does not exist.`

const runNetwork = "run"

// runFlags are the flags of `mknetd run`.
type runFlags struct {
	files            configFlags
	reach            policyFlags
	report           reportFlags
	host             hostFlags
	strict           strictFlags
	user, name, pool string
	caller           string
}

func (p *Program) runCommand() *cobra.Command {
	var f runFlags
	cmd := &cobra.Command{
		Use:   "run [--allow LIST]... [flags] -- COMMAND [ARGUMENT]...",
		Short: "run a command that reaches only some domain names",
		Long:  runHelp,
		RunE: func(cmd *cobra.Command, args []string) error {
			status, err := p.run(cmd, &f, args)
			if err != nil {
				return &exitError{status: exitstatus.Failed, err: err}
			}
			exitstatus.RepeatInterrupt(status)
			return &exitError{status: status}
		},
	}
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error {
		return &exitError{status: exitstatus.Failed, err: fmt.Errorf("%w (see mknetd run --help)", err)}
	})
	f.files.register(cmd, false)
	flags := cmd.Flags()
	flags.SetInterspersed(false) // later flags are the command's
	f.reach.register(flags)
	f.report.register(flags)
	f.host.register(flags)
	f.strict.register(flags)
	flags.StringVar(&f.caller, callerFlag, "", "")
	cmd.Flag(callerFlag).Hidden = true
	flags.StringVarP(&f.user, "user", "u", "", "run as USER or UID[:GID] (default: you, also under sudo; nobody if you are root)")
	flags.StringVar(&f.name, "name", "", "name of the endpoint, for other commands (default: run- and random letters)")
	flags.StringVar(&f.pool, "pool", "", "pool that gives the address (default: that of pods)")
	return cmd
}

// runJob is one `mknetd run` in root's process.
type runJob struct {
	*runFlags
	who     *caller.Caller
	signals *enclosure.Signals

	allowed runPolicy
	ports   []loopback.Port
	req     specapi.CreateRequest
	socket  string // mknetd's
	account account
	command enclosure.Command
}

var errNoCommand = errors.New("name a command: mknetd run --allow example.org -- curl https://example.org")

func (p *Program) run(cmd *cobra.Command, f *runFlags, args []string) (status int, err error) {
	if err := checkFlagValues(cmd.Flags()); err != nil {
		return 0, err
	}
	if os.Geteuid() != 0 {
		if err := f.checkEarly(args); err != nil {
			return 0, err
		}
		return runBySudo(cmd.Flags(), args)
	}
	j := &runJob{runFlags: f, signals: enclosure.CatchSignals()}
	defer j.signals.Close()
	if j.who, err = findCaller(cmd.Flags(), f.caller, j.signals); err != nil {
		return 0, err
	}
	status, err = p.runAsRoot(cmd, j)
	if err == nil {
		j.who.Finish(status)
	}
	return status, err
}

func (p *Program) runAsRoot(cmd *cobra.Command, j *runJob) (int, error) {
	if err := j.read(cmd); err != nil {
		return 0, err
	}
	if err := capability.Check(capability.NetAdmin, capability.SysAdmin); err != nil {
		return 0, err
	}
	c, err := p.daemonAt(j.socket, startPatience)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	if err := j.fitToHost(cmd.Context(), c); err != nil {
		return 0, err
	}
	if len(j.allowed.Spec.Egress) > 0 {
		p.awaitResolver(j.socket)
	}
	status, err := p.confine(cmd.Context(), c, j)
	hasFailed := status != 0 && status != exitstatus.Denied && !j.signals.Seen()
	if text := strayWord(j.command.Args); status == exitstatus.NotFound && text != "" {
		fmt.Fprintln(p.Stderr, "mknetd: note:", text)
	} else if hasFailed && j.command.Strict != nil {
		fmt.Fprintln(p.Stderr, "mknetd: note:", strictNote(j.command.Strict))
	}
	return status, err
}

// checkEarly finds mistakes before sudo asks for a password. It reads no file, because a pipe
// can be read only once.
func (f runFlags) checkEarly(args []string) error {
	if len(args) == 0 {
		return errNoCommand
	}
	if err := f.strict.check(); err != nil {
		return err
	}
	allowed, err := f.reach.policy(nil)
	if err == nil {
		_, err = f.host.ports(allowed.HostPorts)
	}
	return err
}

// read checks the arguments and their files.
func (j *runJob) read(cmd *cobra.Command) (err error) {
	if j.command.Args = cmd.Flags().Args(); len(j.command.Args) == 0 {
		return errNoCommand
	}
	j.command.Strict, err = j.strict.mode(j.host.sockets, j.report.path, j.reach.learnInto)
	if err != nil {
		return err
	}
	if j.allowed, err = j.reach.policy(openerFor(j.who)); err != nil {
		return err
	}
	if j.ports, err = j.host.ports(j.allowed.HostPorts); err != nil {
		return err
	}
	if j.req, err = j.request(j.allowed.Spec); err != nil {
		return err
	}
	if j.account, j.command.Env, err = accountFor(j.who, j.user); err != nil {
		return err
	}
	j.socket, err = j.files.socket(cmd)
	return err
}

// fitToHost completes the job with what depends on a running mknetd.
func (j *runJob) fitToHost(ctx context.Context, c *client.Client) (err error) {
	if j.req.DNS, err = dnsOfRun(ctx, c); err != nil {
		return err
	}
	if err := j.account.keepFrom(j.socket); err != nil {
		return err
	}
	j.command.User = j.account.Credential
	j.command.Files = nameFiles(j.req.DNS)
	j.command.Surroundings = j.who.Surroundings
	j.command.Sockets, err = j.host.givenSockets(openerFor(j.who), j.socket)
	if err != nil {
		return err
	}
	j.command.ReadOnly = regularFiles(openerFor(j.who), j.reach.listFiles())
	j.allowed.Warnings = append(j.allowed.Warnings, waysAround(j.command)...)
	return j.report.create(openerFor(j.who), j.reach.listFiles())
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
