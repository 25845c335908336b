package cli

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"mknet/mknetd/internal/commands/subcmd"
	specapi "mknet/spec/api"
	"mknet/spec/client"
)

// asking completes a command that calls the running mknetd.
func asking(cmd *cobra.Command, ask func(cmd *cobra.Command, c *client.Client, args []string) error) *cobra.Command {
	var files subcmd.ConfigFlags
	files.Register(cmd, false)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if needsSudo(&files, cmd) {
			return repeatBySudo(cmd)
		}
		return connected(&files, ask)(cmd, args)
	}
	return cmd
}

// connected gives ask a client of the configured mknetd.
func connected(
	files *subcmd.ConfigFlags, ask func(*cobra.Command, *client.Client, []string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		socket, err := files.Socket(cmd)
		if err != nil {
			return err
		}
		c, err := client.New("unix://" + socket)
		if err != nil {
			return err
		}
		defer c.Close()
		return withVersions(cmd, c, ask(cmd, c, args))
	}
}

// withVersions explains why a mknetd of another release may refuse valid input, such as a new
// kind of rule. The client itself recognizes unknown routes and fields.
func withVersions(cmd *cobra.Command, c *client.Client, err error) error {
	if err == nil || subcmd.Status(err) != subcmd.ExitRefused || specapi.CodeOf(err) == specapi.NotFound {
		return err
	}
	own := cmd.Root().Version
	health, _ := c.Health(cmd.Context()) // no reply, no hint
	if health.Version == "" || health.Version == own {
		return err
	}
	hint := fmt.Sprintf("  -> the running mknetd has version %s, and this program %s: after an upgrade, restart mknetd", health.Version, own)
	if exit, ok := errors.AsType[*subcmd.ExitError](err); ok && exit.Err == nil {
		cmd.PrintErrln(hint)
		return err
	}
	return fmt.Errorf("%w\n%s", err, hint)
}
