package cli

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/quote"
	"mknet/mknetd/internal/run"
	"mknet/mknetd/internal/run/caller"
	"mknet/mknetd/internal/run/listfile"
	specapi "mknet/spec/api"
	"mknet/spec/client"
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

func (l *listCommand) changeNetwork(cmd *cobra.Command, c *client.Client, change specapi.ListRequest) error {
	if len(change.Published) > 0 {
		return errors.New("-p does not go with --network: give it to `docker run` or `podman run`")
	}
	req := specapi.NetworkListRequest{Network: networkOf(cmd), Action: change.Action, Entries: change.Entries}
	list, err := c.ChangeNetworkList(cmd.Context(), req)
	if err != nil {
		return err
	}
	fmt.Fprintf(l.Stdout, "network/%s %s\n", quote.Visible(req.Network), list.Result)
	l.noteLearned(list, "--network "+quote.Word(req.Network))
	switch {
	case list.Mode != specapi.ListEnforce, list.FileDiffers:
	case list.File != "":
		return l.writeListFile(list, req.Network)
	case list.Changed:
		options := fmt.Sprintf("  allow: %q\n", strings.Join(list.Allow, ", "))
		if list.Deny != "" {
			options += fmt.Sprintf("  deny: %q\n", list.Deny)
		}
		l.Note("the network's options lack this list. To keep it with a project, put this into driver_opts or -o, " +
			"in place of allow, allow-private, deny, learn and audit:\n" + options +
			"In Compose, then give `up` the flag --force-recreate.")
	}
	return nil
}

// writeListFile writes with the caller's rights, and only in the working directory. Another user may have chosen
// the path.
func (l *listCommand) writeListFile(list specapi.List, network string) error {
	dir, name := filepath.Split(list.File)
	here, _ := os.Stat(".")
	there, _ := os.Stat(dir)
	if !os.SameFile(here, there) {
		l.Warn(fmt.Sprintf("the list holds, but its file is NOT updated, because it is outside the working directory. "+
			"Before `compose down`, run: mknetd policy show --network %s > %s", quote.Word(network), quote.Word(list.File)))
		return nil
	}
	var entries []string
	for _, e := range list.Entries {
		entries = append(entries, e.Entry)
	}
	file, err := run.OpenFor(cmp.Or(l.user, new(caller.Caller)), name, os.O_RDWR|os.O_CREATE|unix.O_NOFOLLOW)
	if err == nil {
		defer file.Close()
		err = listfile.File{File: file}.Replace(entries)
	}
	if err != nil {
		return fmt.Errorf("the list holds, but it is not in %s: %w", quote.Visible(list.File), err)
	}
	l.Note("the list is in " + quote.Visible(list.File))
	return nil
}
