package usage

import "github.com/spf13/cobra"

// Hide takes flags of earlier releases out of a command's help. They still work.
func Hide(cmd *cobra.Command, flags ...string) {
	for _, name := range flags {
		cmd.Flag(name).Hidden = true
	}
}

// AddVersion adds the command `version`, which prints line. Help shows only --version.
func AddVersion(root *cobra.Command, line string) {
	root.AddCommand(&cobra.Command{
		Use: "version", Short: "print the version", Args: cobra.NoArgs, Hidden: true,
		Run: func(c *cobra.Command, _ []string) { c.Println(line) },
	})
}
