package run

import (
	"cmp"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"mknet/internal/child/initrd"
	"mknet/internal/child/preset"
	"mknet/mknetd/internal/commands/subcmd"
)

const childInitrdHelp = `Initrd writes an initramfs for a child kernel to standard output. It has mk-agent as
/init, the kernel's modules for TUN and vsock, and COMMAND with its libraries. The
agent starts COMMAND once the network is up. Initrd needs neither root nor a daemon.
It prints the memory that the child needs to boot this initramfs.

  mknetd child initrd -- /app/server --port 80 > child.cpio
  mknetd child initrd --add /etc/ssl/certs/ca-certificates.crt -- curl https://example.org > child.cpio
  mknetd child initrd --append -- /app/server >> initrd.img

Use --append if the child has an image with its own files. The output then has no
programs or libraries of this host, and is compressed. Append it to your initramfs with
>>. Without COMMAND it has no /init: the image's init runs "/mknet/mk-agent run &",
and waits for the default route before a switch_root.

Exit status: 0 success; 1 the initramfs could not be written; 2 wrong arguments, or a
file or module is missing. A missing COMMAND is only a warning: an image may have it.`

// InitrdCommand returns `mknetd child initrd`.
func InitrdCommand(out subcmd.Output) *cobra.Command {
	var options initrd.Options
	cmd := &cobra.Command{
		Use:   "initrd [flags] [-- COMMAND [ARGUMENT]...] > FILE",
		Short: "write an initramfs with mk-agent, its modules and a command",
		Long:  childInitrdHelp,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && cmd.ArgsLenAtDash() != 0 {
				return errors.New("put -- before the command: mknetd child initrd -- /app/server > child.cpio")
			}
			options.Command = args
			return writeInitrd(out, options)
		},
	}
	flags := cmd.Flags()
	flags.StringArrayVar(&options.Add, "add", nil,
		"add a file, a program with its libraries, or a directory as it is: `PATH[=TARGET]`")
	flags.BoolVar(&options.Append, "append", false, "write an addition to an existing image's initramfs")
	flags.BoolVar(&options.Jobs, "jobs", false,
		"let the agent take a job from any runtime; child run --exec needs this only with --append")
	flags.StringVar(&options.Kernel, "kernel", "",
		"`RELEASE` of the child's kernel, its file, or a directory with its modules (default: the running kernel)")
	flags.StringSliceVar(&options.Modules, "module", nil,
		"also load the module `NAME`, such as ext4, or a module's file, such as ./daxfs.ko")
	flags.BoolVar(&options.NoModules, "no-modules", false, "omit the kernel's modules, if TUN and vsock are built in")
	return cmd
}

func writeInitrd(out subcmd.Output, options initrd.Options) error {
	if file, ok := out.Stdout.(*os.File); ok {
		if term.IsTerminal(int(file.Fd())) {
			return errors.New("standard output is a terminal\n  -> send the archive to a file: mknetd child initrd ... > child.cpio")
		}
		options.Output, _ = file.Stat() // if it is closed, the write fails
	}
	var err error
	options.Agent, err = preset.Program("mk-agent")
	if err != nil {
		return err
	}
	options.Kernel = cmp.Or(modulesOfFile(options.Kernel), options.Kernel)
	archive, err := initrd.Plan(options)
	if err != nil {
		return err
	}
	out.Warn(archive.Warnings...)
	if err := archive.Write(out.Stdout); err != nil {
		return subcmd.Exit(subcmd.ExitDiffers, err)
	}
	more := "its job"
	if options.Output != nil && options.Output.Size() > 0 {
		more = "the archive before it and for its job"
	}
	out.Note(fmt.Sprintf("the child needs %d MiB of memory to boot this archive, and more for %s",
		archive.MemoryMiB(), more))
	return nil
}

// modulesOfFile returns the directory with the modules of a kernel's file, or "" if there is none.
func modulesOfFile(path string) string {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	image, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer image.Close()
	return preset.Describe(path, image).Modules
}
