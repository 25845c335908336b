package main

import (
	"os"

	"github.com/spf13/cobra"

	"mknet/internal/child/probe"
)

// probeCommand returns the job of `mknetd child check`. It is no command for users. It sets status.
func probeCommand(status *int) *cobra.Command {
	return &cobra.Command{
		Use:    probe.Command,
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if err := serveProbe(os.Stdin, os.Stdout); err != nil {
				return &coded{exitFailed, err}
			}
			*status = probe.ExitStatus
			return nil
		},
	}
}
