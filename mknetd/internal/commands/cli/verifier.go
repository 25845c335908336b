package cli

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"mknet/internal/linux/capability"
	"mknet/mknetd/internal/commands/subcmd"
	"mknet/mknetd/internal/kernel/datapath"
)

func (p *Program) verifierCommand() *cobra.Command {
	form := output("table")
	cmd := &cobra.Command{
		Use: "verifier-check", Short: "check that this kernel loads the eBPF programs", Args: cobra.NoArgs,
		Long: "Verifier-check loads each program and closes it; the programs in use stay. It shows how much\nof the verifier's limit each one takes, which differs from kernel to kernel.\n\nExit status: 0 all programs load; 1 the kernel refuses one; 2 wrong arguments.",
		RunE: func(*cobra.Command, []string) error {
			costs, err := datapath.MeasureVerifier()
			return p.printCosts(form, costs, err)
		},
	}
	form.register(cmd)
	return cmd
}

// printCosts reports the results of datapath.MeasureVerifier.
func (p *Program) printCosts(form output, costs []datapath.VerifierCost, err error) error {
	if errors.Is(err, datapath.ErrNoCosts) {
		fmt.Fprintln(p.Stderr, "The programs load, but", err)
		costs = []datapath.VerifierCost{}
	} else if err != nil {
		return subcmd.Exit(subcmd.ExitDiffers, capability.Explain(err, capability.NetAdmin, capability.BPF))
	}
	return p.print(form, costs, func(w io.Writer) {
		fmt.Fprintln(w, "PROGRAM\tINSTRUCTIONS\tLIMIT\tPERCENT")
		for _, c := range costs {
			fmt.Fprintf(w, "%s\t%d\t%d\t%.2f\n", c.Program, c.Instructions, c.Limit, c.Percent)
		}
	})
}
