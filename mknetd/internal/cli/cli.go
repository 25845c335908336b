// Package cli is mknetd's command line: it reads arguments, calls the package that does the work, and turns the
// result into output and an exit status.
package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"

	"github.com/spf13/cobra"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/doctor"
	"mknet/mknetd/internal/quote"
	"mknet/mknetd/internal/restart"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/usage"
)

// Exit statuses of all commands.
const (
	ExitOK          = 0
	ExitDiffers     = 1 // trace: the packet is dropped; doctor: a problem; verifier-check: a program does not load; serve: the daemon failed
	ExitUsage       = 2 // wrong arguments or configuration
	ExitUnreachable = 3 // mknetd does not answer
	ExitRefused     = 4 // mknetd answered with an error, or another mknetd uses the records
)

// Program runs commands.
type Program struct {
	Version        string
	Stdout, Stderr io.Writer
}

// exitError sets the exit status. Without err, the command has already printed the
// reason.
type exitError struct {
	status int
	err    error
}

func (e *exitError) Error() string { return fmt.Sprint(e.err) }
func (e *exitError) Unwrap() error { return e.err }

// commands returns the tree of all commands.
func (p *Program) commands() *cobra.Command {
	root := &cobra.Command{Use: "mknetd", Version: p.Version, SilenceUsage: true, SilenceErrors: true, RunE: needCommand}
	root.SetOut(p.Stdout)
	root.SetErr(p.Stderr)
	root.AddCommand(p.serveCommand(), p.namesCommand(), p.runCommand(), p.childCommand(),
		p.endpointsCommand(), p.topCommand(), p.policyCommand(), p.flowsCommand(), p.addressesCommand(),
		p.traceCommand(), p.doctorCommand(), p.readyCommand(), p.bpfCommand(), p.verifierCommand(), p.configCommand(), p.purgeCommand())
	p.addDeprecated(root)
	usage.Set(root)
	addCompletion(root)
	addOverview(root)
	return root
}

// Run runs a command and returns the exit status.
func (p *Program) Run(ctx context.Context, args []string) int {
	root := p.commands()
	root.SetArgs(args)
	addSuggestions(root, args)
	err := root.ExecuteContext(ctx)
	if err == nil {
		return ExitOK
	}
	var exit *exitError
	if !errors.As(err, &exit) || exit.err != nil {
		fmt.Fprintln(withPriority(p.Stderr, slog.LevelError), "mknetd:", message(err))
	}
	return status(err)
}

// status converts an error into an exit status.
func status(err error) int {
	var (
		exit    *exitError
		refused *specapi.Error
		bad     *client.ReplyError
	)
	switch {
	case errors.As(err, &exit):
		return exit.status
	case errors.As(err, &refused), errors.As(err, &bad):
		return ExitRefused
	case errors.Is(err, client.ErrUnreachable):
		return ExitUnreachable
	}
	return ExitUsage // errors of cobra, or a wrong configuration
}

const configCheckHelp = `Check reads the configuration as serve would, and changes nothing. It also
checks the groups, files and addresses of this host that the configuration
names, the policies in policyDir, and whether a changed key would harm running
endpoints. It warns of bad keys in CNI lists. It takes serve's flags for keys.

Exit status: 0 the configuration is valid; 2 it is not, or wrong arguments.`

func (p *Program) configCommand() *cobra.Command {
	group := &cobra.Command{Use: "config", Short: "look at the configuration", RunE: needCommand}
	var files configFlags
	check := &cobra.Command{
		Use: "check [FILE]", Short: "check the configuration, and name every fault", Args: cobra.MaximumNArgs(1),
		Long: configCheckHelp,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				if cmd.Flags().Changed("config") {
					return errors.New("give FILE or --config, not both")
				}
				_ = cmd.Flags().Set("config", args[0]) // a string flag takes any text
			}
			cfg, err := files.load(cmd)
			if err == nil {
				err = checkStart(cfg)
			}
			if err == nil {
				p.warn(cfg.Warnings())
				p.warn(overlapWarnings(cfg))
				for _, f := range doctor.New().BadCNIKeys() {
					p.warn([]string{quote.Line(f.What)})
				}
				err = p.checkPolicyDir(cfg)
			}
			if err == nil {
				_, err = fmt.Fprintln(p.Stdout, "the configuration is valid")
			}
			return err
		},
	}
	files.register(check, true)
	showOnlyKeys(check)
	group.AddCommand(check)
	return group
}

// checkStart returns the reasons why serve would refuse a valid configuration on this host.
func checkStart(cfg config.Config) error {
	if err := cfg.CheckHost(); err != nil {
		return err
	}
	return restart.Check(cfg)
}

// configFlags are the flag --config and the flags that override keys of the file.
type configFlags struct{ path string }

func flagKeys() []config.Key { return append(config.Keys(), config.DeprecatedKeys()...) }

func (f *configFlags) register(cmd *cobra.Command, everyKey bool) {
	cmd.Flags().StringVar(&f.path, "config", config.DefaultFile, "configuration file; the default one may be missing")
	for _, k := range flagKeys() {
		if everyKey || k.Name == "socket" {
			cmd.Flags().String(k.Flag, "", k.Doc+" (key "+k.Name+")")
			cmd.Flag(k.Flag).Hidden = k.Doc == ""
		}
	}
}

// load reads the file and applies the flags.
func (f *configFlags) load(cmd *cobra.Command) (config.Config, error) {
	return config.Load(f.path, cmd.Flags().Changed("config"), givenKeys(cmd))
}

// source comes before load, so that an edit between the two counts as a change.
func (f *configFlags) source(cmd *cobra.Command) config.Source {
	return config.ReadSource(f.path, givenKeys(cmd))
}

func givenKeys(cmd *cobra.Command) map[string]string {
	given := map[string]string{}
	for _, k := range flagKeys() {
		if cmd.Flags().Changed(k.Flag) {
			given[k.Name] = cmd.Flag(k.Flag).Value.String()
		}
	}
	return given
}
