package cli

import (
	"errors"

	"github.com/spf13/cobra"
)

// orNetwork lets a command take --network in place of its first argument.
func orNetwork(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().String("network", "", "in place of NAME: the list of this `NETWORK` of Docker or podman")
	withName := cmd.Args
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if !forNetwork(cmd) {
			return withName(cmd, args)
		}
		return nil
	}
	// An error of Args would become the line of usage, which lacks the flag.
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		if forNetwork(cmd) && withName(cmd, append([]string{"NAME"}, args...)) != nil {
			return errors.New("name an endpoint or --network, not both")
		}
		return nil
	}
	return cmd
}

func forNetwork(cmd *cobra.Command) bool { return cmd.Flags().Changed("network") }

func networkOf(cmd *cobra.Command) string { return cmd.Flag("network").Value.String() }
