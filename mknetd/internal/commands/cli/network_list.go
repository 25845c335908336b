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

	"mknet/internal/text/quote"
	"mknet/mknetd/internal/commands/run"
	"mknet/mknetd/internal/commands/run/caller"
	"mknet/mknetd/internal/commands/run/listfile"
	"mknet/mknetd/internal/optional/containers/networkfile"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/allowlist"
	specapi "mknet/spec/api"
	"mknet/spec/client"
)

// orNetwork lets a command take --network in place of its first argument.
func orNetwork(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().String("network", "", "act on this Docker or podman `NETWORK` instead of NAME")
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

func (l *listCommand) changeNetwork(cmd *cobra.Command, c *client.Client, in lists.Input) error {
	if len(l.publish) > 0 {
		return errors.New("-p does not go with --network: give it to `docker run` or `podman run`")
	}
	req := specapi.NetworkListRequest{Network: networkOf(cmd), Action: l.action, Entries: in.Entries.Words()}
	if in.OnlyDenies() { // as show prints a network without a list
		if now, err := c.NetworkList(cmd.Context(), req.Network); err != nil || now.Mode != "" {
			return cmp.Or(err, lists.ErrOnlyDenies)
		}
		req.Action = specapi.ListAllow
	}
	list, err := c.ChangeNetworkList(cmd.Context(), req)
	if err != nil {
		return err
	}
	fmt.Fprintf(l.Stdout, "network/%s %s\n", quote.Line(req.Network), list.Result)
	l.noteLearned(list, "--network "+quote.Word(req.Network))
	enforces := list.Mode == specapi.ListEnforce
	_, missing := os.Lstat(list.File)
	// Before enforce, a first file would keep the next network from learning, and remove would empty the file.
	writesFile := enforces || (missing == nil && l.action != specapi.ListRemove)
	switch {
	case list.FileDiffers:
	case list.File != "" && writesFile:
		return l.writeListFile(list, req.Network)
	case list.Changed && enforces:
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
	var entries []string
	for _, e := range list.Entries {
		entries = append(entries, e.Entry)
	}
	if held, err := allowlist.ReadWords(entries); err == nil && networkfile.Compare(list.File, held) == nil {
		return nil
	}
	dir, name := filepath.Split(list.File)
	here, _ := os.Stat(".")
	there, _ := os.Stat(dir)
	if !os.SameFile(here, there) {
		l.Warn(fmt.Sprintf("the list holds, but its file is NOT updated, because it is outside the working directory. "+
			"Before `compose down`, run: mknetd policy show --network %s > %s", quote.Word(network), quote.Word(list.File)))
		return nil
	}
	file, err := run.OpenFor(cmp.Or(l.user, new(caller.Caller)), name, os.O_RDWR|os.O_CREATE|unix.O_NOFOLLOW)
	if err == nil {
		defer file.Close()
		err = listfile.File{File: file}.Replace(entries)
	}
	if err != nil {
		return fmt.Errorf("the list holds, but it is not in %s: %w", quote.Line(list.File), err)
	}
	l.Note("the list is in " + quote.Line(list.File))
	return nil
}
