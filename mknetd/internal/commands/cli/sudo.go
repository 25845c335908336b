package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/commands/run/caller"
	"mknet/mknetd/internal/commands/subcmd"
)

// forCaller is the first argument of a command that repeatBySudo has started. Main gives the
// other arguments to runForCaller.
const forCaller = "for-caller"

// needsSudo reports whether only root can find or open mknetd's socket.
func needsSudo(files *subcmd.ConfigFlags, cmd *cobra.Command) bool {
	isForScripts := cmd.Name() == "ready" || !cmd.IsAvailableCommand()
	if os.Geteuid() == 0 || isForScripts {
		return false
	}
	socket, err := files.Socket(cmd)
	if err == nil {
		err = unix.Access(socket, unix.W_OK)
	}
	if errors.Is(err, fs.ErrNotExist) && !cmd.Flags().Changed("socket") {
		err = unix.Access(files.Path, unix.R_OK) // root's configuration may name another socket
	}
	return errors.Is(err, fs.ErrPermission)
}

// repeatBySudo runs the command of this process as root. sudo's log gets only the command's name.
func repeatBySudo(cmd *cobra.Command) error {
	_, args, err := cmd.Root().Find(os.Args[1:])
	if err != nil {
		return err
	}
	self, err := caller.Self(args)
	if err != nil {
		return err
	}
	names := strings.Fields(cmd.CommandPath())[1:]
	status, err := self.Sudo(append([]string{forCaller}, names...)...)
	if err != nil {
		return subcmd.Exit(subcmd.ExitUnreachable, fmt.Errorf("%s needs root, and %w", strings.Join(names, " "), err))
	}
	return subcmd.Exit(status, nil)
}

// runForCaller is root's part of repeatBySudo, and returns the exit status.
func (p *Program) runForCaller(ctx context.Context, args []string) int {
	if len(args) < 2 {
		fmt.Fprintln(p.Stderr, "mknetd: only mknetd itself starts", forCaller)
		return subcmd.ExitUsage
	}
	last := len(args) - 1
	who, err := caller.Fetch(args[last], func(s syscall.Signal) {
		_ = unix.Kill(os.Getpid(), s) // fails only for a number that is no signal
	})
	if err != nil {
		fmt.Fprintln(p.Stderr, "mknetd: get the command from the user's process:", err)
		return subcmd.ExitUsage
	}
	subcmd.OpenFilesBy(who)
	p.user = who
	if who.Env.Get("NO_COLOR") != "" {
		_ = os.Setenv("NO_COLOR", "1") // the name is valid
	}
	status := p.Run(ctx, slices.Concat(args[:last], who.Args))
	who.Finish(status)
	return status
}
