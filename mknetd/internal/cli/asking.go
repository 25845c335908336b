package cli

import (
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"mknet/mknetd/internal/config"
	specapi "mknet/spec/api"
	"mknet/spec/client"
)

// asking completes a command that calls the running mknetd.
func asking(cmd *cobra.Command, ask func(cmd *cobra.Command, c *client.Client, args []string) error) *cobra.Command {
	var files configFlags
	files.register(cmd, false)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if files.needsSudo(cmd) {
			return repeatBySudo(cmd)
		}
		return files.connected(ask)(cmd, args)
	}
	return cmd
}

// connected gives ask a client of the configured mknetd.
func (f *configFlags) connected(ask func(*cobra.Command, *client.Client, []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		socket, err := f.socket(cmd)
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
	if err == nil || status(err) != ExitRefused || specapi.CodeOf(err) == specapi.NotFound {
		return err
	}
	own := cmd.Root().Version
	health, _ := c.Health(cmd.Context()) // no reply, no hint
	if health.Version == "" || health.Version == own {
		return err
	}
	hint := fmt.Sprintf("  -> the running mknetd has version %s, and this program %s: after an upgrade, restart mknetd", health.Version, own)
	if exit, ok := errors.AsType[*exitError](err); ok && exit.err == nil {
		cmd.PrintErrln(hint)
		return err
	}
	return fmt.Errorf("%w\n%s", err, hint)
}

// socket returns the socket from the flag, or else from the file.
func (f *configFlags) socket(cmd *cobra.Command) (string, error) {
	if given := cmd.Flag("socket").Value.String(); given != "" {
		return given, nil
	}
	text, err := f.read()
	if err != nil && cmd.Flags().Changed("config") {
		return "", err
	}
	return config.SocketOf(text), nil
}

// read takes each file but the host's own configuration for one of the user.
func (f *configFlags) read() ([]byte, error) {
	if f.path == config.DefaultFile {
		return os.ReadFile(f.path)
	}
	return readUsersFile(f.path)
}
