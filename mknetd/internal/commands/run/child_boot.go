package run

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"mknet/internal/child/initrd"
	"mknet/internal/child/launchers"
	"mknet/internal/child/preset"
)

// bootFiles returns the kernel of --kernel and an archive for it, by their marks. Both are in memory, where the
// launcher's user can read them.
func (j *childJob) bootFiles() (map[string]*os.File, error) {
	if j.options.exec.kernel == "" {
		return nil, nil
	}
	path, err := preset.FindKernel(j.options.exec.kernel)
	if err != nil {
		return nil, err
	}
	open := j.open
	if preset.IsInstalled(path) { // some systems keep it from ordinary users
		open = func(path string, _ int) (*os.File, error) { return os.Open(path) }
	}
	image, err := open(path, os.O_RDONLY|unix.O_NONBLOCK)
	if err != nil {
		return nil, err
	}
	defer image.Close()
	err = preset.CheckImage(path, image)
	if errors.Is(err, preset.ErrUnknownFormat) {
		j.Warn(err.Error() + ". If the child does not boot, name the uncompressed Image")
	} else if err != nil {
		return nil, err
	}
	j.kernel = preset.Describe(path, image)
	var kernelFile *os.File
	var copying errgroup.Group
	copying.Go(func() (err error) {
		kernelFile, err = inMemory(func(w io.Writer) error {
			_, err := io.Copy(w, image)
			return err
		})
		return err
	})
	archiveFile, err := j.archiveInMemory()
	if err := errors.Join(err, copying.Wait()); err != nil {
		return nil, err
	}
	return map[string]*os.File{preset.KernelMark: kernelFile, preset.InitrdMark: archiveFile}, nil
}

func (j *childJob) archiveInMemory() (*os.File, error) {
	archive, err := j.planArchive(j.kernel.Modules)
	if err != nil {
		return nil, err
	}
	return inMemory(archive.Write)
}

// planArchive takes the directory of the kernel's modules, or "" if it has none.
func (j *childJob) planArchive(modules string) (*initrd.Archive, error) {
	agent, err := preset.Program("mk-agent")
	if err != nil {
		return nil, err
	}
	options := initrd.Options{
		Agent:     agent,
		Kernel:    modules,
		NoModules: modules == "",

		OnlyVhostPCI: launchers.Recognize(j.options.launcher, nil).HasOnlyVhostPCI(),
	}
	drivers := "TUN and vsock"
	if j.sandbox != nil {
		drivers = "TUN, vsock and virtiofs"
	}
	if options.NoModules {
		j.Warn("the kernel's modules are neither beside its file nor in /lib/modules, " +
			"so it must have " + drivers + " built in")
	} else if j.sandbox != nil {
		options.Modules = []string{"virtiofs"}
	}
	return initrd.Plan(options)
}

// inMemory returns a file without a name, which lasts as long as this process.
func inMemory(write func(io.Writer) error) (*os.File, error) {
	fd, err := unix.MemfdCreate("mknet", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("memfd_create", err)
	}
	file := os.NewFile(uintptr(fd), "boot file")
	return file, write(file)
}
