package cli

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"mknet/mknetd/internal/commands/doctor"
	"mknet/mknetd/internal/optional/legacy/compat"
	"mknet/spec/client"
	"mknet/spec/usage"
)

// oldChecks name today's check for each of release 0.1.
var oldChecks = map[string]string{
	"version": "daemon", "socket": "daemon", "privileges": "daemon", "metrics": "daemon",
	"folders": "health", "overlaps": "health", "tun": "kernel", "bpf": "kernel", "clock": "kernel",
	"base-chains": "iptables", "forwarding": "objects", "rp-filter": "objects",
	"cni-active": "cni", "cni-ignored": "cni", "cni-injected": "cni", "cni-binaries": "cni", "cni-check": "cni", "cni-socket": "cni",
}

func (p *Program) oldDoctorFlags(cmd *cobra.Command) {
	list, bundle := cmd.Flags().Bool("list", false, ""), cmd.Flags().String("bundle", "", "")
	usage.Hide(cmd, "list", "bundle")
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *list {
			var checks []struct{ Name string }
			for _, name := range doctor.Names() {
				checks = append(checks, struct{ Name string }{name})
			}
			return p.print(output(cmd.Flag("output").Value.String()), checks, func(w io.Writer) { fmt.Fprintln(w, strings.Join(doctor.Names(), "\n")) })
		}
		only := cmd.Flag("check").Value.(interface{ GetSlice() []string }).GetSlice() // not a copy
		for i, name := range only {
			if today, isOld := oldChecks[name]; isOld && !slices.Contains(doctor.Names(), name) {
				only[i] = today
			}
		}
		if *bundle == "" {
			return run(cmd, args)
		}
		var report bytes.Buffer
		p.Stdout = io.MultiWriter(p.Stdout, &report)
		verdict := run(cmd, args)
		if report.Len() == 0 { // wrong arguments
			return verdict
		}
		return connected(filesOf(cmd), func(cmd *cobra.Command, c *client.Client, _ []string) error {
			if err := compat.WriteBundle(cmd.Context(), *bundle, c, report.Bytes()); err != nil {
				return err
			}
			fmt.Fprintln(p.Stderr, "mknetd: wrote", *bundle)
			return verdict
		})(cmd, args)
	}
}
