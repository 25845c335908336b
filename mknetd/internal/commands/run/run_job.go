package run

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"

	"github.com/spf13/cobra"

	"mknet/internal/job/exitstatus"
	"mknet/internal/job/workload"
	"mknet/internal/linux/capability"
	"mknet/internal/linux/loopback"
	"mknet/internal/sandbox"
	"mknet/mknetd/internal/commands/run/caller"
	"mknet/mknetd/internal/commands/run/jobports"
	"mknet/mknetd/internal/commands/run/report"
	"mknet/mknetd/internal/flows/advice"
	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/policy/localports"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

const commandMode = endpoint.Veth

// runJob is one `mknetd run` in root's process.
type runJob struct {
	job
	flags   *runFlags
	who     *caller.Caller
	signals *sandbox.Signals

	request specapi.CreateRequest
	account account
	command sandbox.Command
	proxies []string // the entries of the key proxy
}

// execute goes through the stages of doc.go, and returns the job's exit status.
func (j *runJob) execute(cmd *cobra.Command) (int, error) {
	if err := j.readArguments(cmd); err != nil {
		return 0, err
	}
	if err := capability.Check(capability.NetAdmin, capability.SysAdmin); err != nil {
		return 0, err
	}
	c, err := j.dialDaemon(startPatience)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	if err := j.prepareCommand(cmd.Context(), c); err != nil {
		return 0, err
	}
	if err := j.openReport(); err != nil {
		return 0, err
	}
	j.awaitResolver()
	status, err := j.runSandboxed(cmd.Context(), c)
	j.explainFailure(status)
	return status, err
}

// readArguments checks the arguments and their files, before anything is made.
func (j *runJob) readArguments(cmd *cobra.Command) (err error) {
	j.command.Args = cmd.Flags().Args()
	if len(j.command.Args) == 0 {
		return errNoCommand
	}
	j.account, j.command.Env, err = accountFor(j.who, j.flags.user)
	if err != nil {
		return err
	}
	j.command.User = j.account.Credential
	err = j.flags.strict.apply(&j.command, j.who, j.flags.socketPaths(), j.report.path, j.lists.learnInto)
	if err != nil {
		return err
	}
	if err := j.readLists(); err != nil {
		return err
	}
	j.request, err = j.commandRequest()
	if err != nil {
		return err
	}
	j.socket, err = j.config.Socket(cmd)
	return err
}

// commandRequest returns the ADD for the command, without its DNS settings and its namespace.
func (j *runJob) commandRequest() (specapi.CreateRequest, error) {
	req := j.newRequest(lists.RunNetwork, j.flags.name, commandMode)
	req.Pool = j.flags.pool
	req.IPMasq = true
	req.NoDNAT = true
	if req.ContainerID == "" {
		req.ContainerID = "run-" + req.RequestID[:8]
	}
	return req, endpoint.ValidateIdentifier("--name", req.ContainerID)
}

// prepareCommand adds the settings that depend on a running mknetd.
func (j *runJob) prepareCommand(ctx context.Context, c *client.Client) error {
	cfg, err := c.Config(ctx)
	if err != nil {
		return err
	}
	j.request.DNS = chooseDNS(cfg)
	j.proxies = cfg.Proxy
	if err := j.account.denySocket(j.socket); err != nil {
		return err
	}
	j.command.User = j.account.Credential // without the group of the socket
	hostName, _ := os.Hostname()          // without it, only a name is missing
	j.command.Files = nameFiles(j.request.DNS, hostName)
	j.command.Env = j.command.Env.With(workload.DenialsVariable, denialsPath)
	j.command.Files[denialsPath] = "mknet confines the network of this command, but cannot list its denials here.\n"
	j.command.Surroundings = j.who.Surroundings
	j.command.Sockets, err = j.allowedSockets()
	if err != nil {
		return err
	}
	j.command.ReadOnly = regularFiles(j.open, j.lists.listFiles())
	return j.command.ChooseStore()
}

// runSandboxed makes the sandbox and its endpoint, runs the command, reports on it, and removes both.
func (j *runJob) runSandboxed(ctx context.Context, c *client.Client) (int, error) {
	box, err := sandbox.New(j.workloadOutput(), j.who.Files, j.Shutdown)
	if err != nil {
		return 0, err
	}
	defer box.Close()
	j.Warn(slices.Concat(j.allowed.Warnings, box.Warnings, pathWarnings(j.who, j.command.Args[0]))...)
	outcome := j.newOutcome(j.request.ContainerID, j.request.DNS)
	outcome.Hidden = hiddenOf(&j.command)
	outcome.HostProxies = j.proxies
	outcome.Proxies = advice.Proxies(j.command.Env, j.proxies)
	if err := j.checkProxies(ctx, outcome.Proxies); err != nil {
		return 0, err
	}
	if err := box.Prepare(j.command); err != nil {
		return 0, err
	}

	sides := jobports.Config{Host: hostAs(j.account), Inside: box.Net, Note: j.Note}
	relay, err := jobports.Start(sides, localports.Set{Ports: j.ports, Auto: j.publishesAll()})
	if err != nil {
		return 0, err
	}
	err = j.attachAndRun(ctx, c, box, relay, &outcome)
	j.keepLastMessages()
	outcome.Relayed = j.closeRelay(relay)
	if err != nil {
		j.deleteEndpoint(ctx, c)
		return 0, err
	}
	return j.finish(ctx, outcome)
}

// attachAndRun creates the endpoint and runs the command. It adds the status and the refused ports to outcome.
func (j *runJob) attachAndRun(
	ctx context.Context, c *client.Client, box *sandbox.Sandbox, relay *jobports.Job, outcome *report.Job,
) error {
	j.request.NetnsPath = box.NetFile.Name()
	err := j.createEndpoint(ctx, c, j.request, box.NetFile)
	if specapi.CodeOf(err) == specapi.AlreadyExists {
		return fmt.Errorf("--name %s: a running command has this name", j.request.ContainerID)
	}
	if err != nil {
		return err
	}
	j.acceptPortChanges(relay)

	refusals, _ := loopback.WatchRefusals(box.Net) // without CAP_NET_RAW, only a hint is missing
	defer refusals.Close()
	refusedPorts := func() []uint16 { return relay.WithoutRelayed(refusals.Ports()) }
	outcome.Status, err = j.runWithDenials(ctx, box, j.newDenials(*outcome, &j.command, relay.List), refusedPorts)
	if outcome.Learns || !j.signals.Seen() {
		outcome.RefusedPorts = portsToAdvise(refusedPorts(), *outcome)
	}
	return err
}

// finish reports on a command that has ended, and deletes its endpoint.
func (j *runJob) finish(ctx context.Context, outcome report.Job) (int, error) {
	patience := restartPatience
	if j.signals.Seen() {
		patience = 0 // the user has asked for the end
	} else if text := accountNote(j.who, j.flags.user); outcome.Status != 0 && text != "" {
		j.Note(text)
	}
	c, err := j.dialDaemon(patience)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	defer j.deleteEndpoint(ctx, c)
	status, err := j.reportOutcome(ctx, c, outcome)
	failed, ok := errors.AsType[*os.PathError](err)
	if ok && failed.Path == os.Stdout.Name() && errors.Is(err, syscall.EPIPE) {
		return exitstatus.OfSignal(syscall.SIGPIPE), nil // as any program before `| head`
	}
	return status, err
}

// explainFailure names a likely cause in the user's flags.
func (j *runJob) explainFailure(status int) {
	hasFailed := status != 0 && status != exitstatus.Denied && !j.signals.Seen()
	hasNotStarted := status == exitstatus.NotFound || status == exitstatus.CannotStart
	if text := strayWord(j.command.Args); hasNotStarted && text != "" {
		j.Note(text)
	} else if hasFailed {
		j.noteSandbox(&j.command, j.command.Args)
	}
}
