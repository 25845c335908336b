package cli

import "github.com/spf13/cobra"

func (p *Program) childCommand() *cobra.Command {
	group := &cobra.Command{Use: "child", Short: "start a child kernel with its network", RunE: needCommand}
	group.AddCommand(p.childRunCommand(), p.childInitrdCommand())
	return group
}
