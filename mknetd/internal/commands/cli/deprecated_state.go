package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"mknet/internal/linux/uptime"
	"mknet/mknetd/internal/commands/subcmd"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/optional/legacy/migrate"
	"mknet/mknetd/internal/records"
)

// openState is the state of a stopped mknetd.
type openState struct {
	cfg    config.Config
	store  *records.Store
	bootID string
}

func (p *Program) stateCommand() *cobra.Command {
	group := &cobra.Command{Use: "state", Short: "check, save or restore the state of a stopped mknetd; copy stateDir instead", RunE: needCommand}
	add := func(use, short string, args cobra.PositionalArgs, do func(*cobra.Command, openState, []string) error) *cobra.Command {
		var files subcmd.ConfigFlags
		cmd := &cobra.Command{Use: use, Short: short, Args: args, RunE: func(cmd *cobra.Command, args []string) (err error) {
			var s openState
			s.cfg, err = files.Load(cmd)
			if err != nil {
				return err
			}
			if err = s.open(cmd.Name() == "import"); err == nil {
				defer s.store.Close()
				err = do(cmd, s, args)
			}
			if err != nil && subcmd.Status(err) != subcmd.ExitDiffers {
				return subcmd.Exit(subcmd.ExitRefused, err)
			}
			return err
		}}
		files.Register(cmd, true)
		group.AddCommand(cmd)
		return cmd
	}
	add("check", "name each file that cannot be read", cobra.NoArgs, p.checkState)
	add("export [FILE]", "write the state as JSON", cobra.MaximumNArgs(1), p.exportState)
	add("import FILE", "read a file of export", cobra.ExactArgs(1), p.importState).Flags().Bool("force", false, "replace existing state")
	return group
}

func (s *openState) open(create bool) (err error) {
	if _, err := os.Stat(s.cfg.StateDir); err != nil && !create {
		return err
	}
	s.bootID, err = uptime.BootID()
	if err == nil {
		s.store, _, err = records.Open(s.cfg.StateDir, s.bootID)
	}
	return err
}

func (p *Program) checkState(_ *cobra.Command, s openState, _ []string) error {
	b := migrate.Export(s.cfg, s.store, s.bootID)
	for _, fault := range b.LeftOut {
		fmt.Fprintln(p.Stdout, fault)
	}
	_, err := fmt.Fprintf(p.Stdout, "store %s: %d endpoints, %d documents: %d faults\n", s.cfg.StateDir, len(b.Endpoints), len(b.Documents), len(b.LeftOut))
	return statusOneUnless(len(b.LeftOut) == 0, err)
}

func (p *Program) exportState(_ *cobra.Command, s openState, args []string) error {
	b := migrate.Export(s.cfg, s.store, s.bootID)
	for _, fault := range b.LeftOut {
		fmt.Fprintln(p.Stderr, "left out:", fault)
	}
	if len(args) == 0 {
		return statusOneUnless(len(b.LeftOut) == 0, p.print("json", b, nil))
	}
	f, err := os.OpenFile(args[0], os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(json.NewEncoder(f).Encode(b), f.Sync(), f.Close()); err != nil {
		return errors.Join(err, os.Remove(args[0]))
	}
	return statusOneUnless(len(b.LeftOut) == 0, nil)
}

func (p *Program) importState(cmd *cobra.Command, s openState, args []string) (err error) {
	var text []byte
	if args[0] == "-" {
		text, err = io.ReadAll(cmd.InOrStdin())
	} else {
		text, err = os.ReadFile(args[0])
	}
	if err != nil {
		return err
	}
	var b migrate.Backup
	if err := json.Unmarshal(text, &b); err != nil {
		return fmt.Errorf("%s: %w", args[0], err)
	}
	force, _ := cmd.Flags().GetBool("force") // the flag exists
	kept, err := migrate.Import(s.cfg, s.store, s.bootID, b, force)
	if kept != "" {
		fmt.Fprintln(p.Stdout, "the earlier state is kept as", kept)
	}
	if err == nil {
		fmt.Fprintf(p.Stdout, "imported %d endpoints, %d documents\n", len(b.Endpoints), len(b.Documents))
	}
	return err
}
