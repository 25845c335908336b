package run

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/pflag"

	"mknet/internal/child"
	"mknet/internal/child/check"
	"mknet/internal/child/preset"
	jobs "mknet/internal/job"
)

// checkLauncher makes the machines of `mknetd child check`, in the way of `child run`.
type checkLauncher struct {
	job  *childJob
	link child.Link // of each machine
	dir  string     // for the files of a launcher that the user has left to us; else empty
}

// newCheckLauncher chooses a launcher if the user has named none, and checks it. Close it.
func newCheckLauncher(ctx context.Context, j *childJob, flags *pflag.FlagSet) (*checkLauncher, error) {
	l := &checkLauncher{job: j}
	err := l.complete(flags)
	if err == nil {
		err = l.validate(ctx)
	}
	if err != nil {
		l.close()
		return nil, err
	}
	return l, nil
}

// complete fills in a missing launcher, and describes the job.
func (l *checkLauncher) complete(flags *pflag.FlagSet) (err error) {
	if len(l.job.options.launcher) > 0 {
		return l.job.readJob()
	}
	l.dir, err = os.MkdirTemp("/run", "mknet-check-")
	if err != nil {
		return err
	}
	if l.job.options.kerf {
		return errors.Join(l.packForKerf(), l.job.readJob())
	}
	return l.usePreset(flags)
}

// packForKerf makes the options of `kerf load` for the kernel of --kernel, with an initramfs that has only the agent.
func (l *checkLauncher) packForKerf() error {
	o := l.job.options
	// No other installed kernel can stand in: a child must be built from the host's source (spawn.c of that kernel).
	kernel, err := preset.RunningKernel()
	if o.exec.kernel != "" {
		kernel, err = preset.FindKernel(o.exec.kernel)
	}
	if err != nil {
		return err
	}
	archive, err := l.job.planArchive(modulesOfFile(kernel))
	if err != nil {
		return err
	}
	l.job.Warn(archive.Warnings...)
	file, err := os.Create(filepath.Join(l.dir, "initrd"))
	if err != nil {
		return err
	}
	o.exec.kernel = ""
	o.launcher = []string{"--kernel=" + kernel, "--initrd=" + file.Name(), "--cmdline=panic=-1"}
	return errors.Join(archive.Write(file), file.Close())
}

// usePreset takes the launcher of `run --child`. Its sandbox gets an empty directory in place of the user's.
func (l *checkLauncher) usePreset(flags *pflag.FlagSet) error {
	o := l.job.options
	qemu, qemuErr := preset.QEMU(preset.Resources{})
	kernel, kernelErr := preset.FindKernel(o.exec.kernel)
	if err := errors.Join(qemuErr, kernelErr); err != nil {
		return err
	}
	o.launcher = qemu.Args
	o.exec.kernel = kernel
	o.exec.strict.on = true
	if qemu.NoKVM != nil {
		l.job.Note(emulationNote(qemu))
		if !flags.Changed("boot-timeout") {
			o.bootTimeout = emulatedBootTimeout
		}
	}
	if err := errors.Join(os.Chmod(l.dir, 0o755), os.Chdir(l.dir)); err != nil {
		return err
	}
	return l.job.readJob()
}

// validate finds wrong arguments before the first step, and prints the warnings of `child run`.
func (l *checkLauncher) validate(ctx context.Context) error {
	if err := l.job.options.check(); err != nil {
		return err
	}
	reaper, err := child.NewReaper()
	if err != nil {
		return err
	}
	defer reaper.Close()
	l.job.reaper = reaper
	machine, err := l.job.newMachine(ctx)
	if err != nil {
		return err
	}
	l.link = machine.Link()
	warnings, err := child.Check(check.NewName(), machine, true)
	l.job.Warn(warnings...)
	return err
}

// command returns the launcher as the user would type it.
func (l *checkLauncher) command() []string {
	o := l.job.options
	if o.kerf {
		return append([]string{"kerf", "load", o.name}, o.launcher...)
	}
	return o.launcher
}

// newMachine prepares one boot. The probe is root in the child, even if the launcher has a sandbox and another user.
func (l *checkLauncher) newMachine(
	ctx context.Context, reaper *child.Reaper, messages io.Writer,
) (child.Machine, *jobs.Command, error) {
	j := l.job
	j.reaper = reaper
	j.Stderr = messages
	if j.sandbox != nil {
		if err := j.completeSandbox(); err != nil {
			return nil, nil, fmt.Errorf("the launcher's sandbox: %w", err)
		}
	}
	j.command.User = j.options.exec.user
	machine, err := j.newMachine(ctx)
	return machine, j.command, err
}

func (l *checkLauncher) close() {
	if l.dir != "" {
		_ = os.RemoveAll(l.dir) // at worst, it stays until the next boot
	}
}
