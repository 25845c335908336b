package child

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// privateFiles are files without a name, which the launcher inherits.
type privateFiles struct {
	// first is the launcher's descriptor for open[0], if the caller passes the files on by itself, in
	// their order. If it is 0, the next process that we start inherits them at our own numbers.
	first int
	open  []*os.File
	jail  *jail // takes the texts instead, if it is not nil
}

// add returns the path at which the launcher finds the text.
func (p *privateFiles) add(text string) (string, error) {
	if p.jail != nil {
		return p.jail.add(text)
	}
	fd, err := unix.MemfdCreate("mknet", unix.MFD_CLOEXEC)
	if err != nil {
		return "", os.NewSyscallError("memfd_create", err)
	}
	number, err := p.pass(fd)
	if err != nil {
		return "", err
	}
	_, err = p.open[len(p.open)-1].WriteString(text)
	return fmt.Sprint("/proc/self/fd/", number), err
}

// share returns the path at which the launcher finds one of our files.
func (p *privateFiles) share(file *os.File) (string, error) {
	fd, err := unix.FcntlInt(file.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return "", os.NewSyscallError("fcntl", err)
	}
	number, err := p.pass(fd)
	return fmt.Sprint("/proc/self/fd/", number), err
}

// pass takes ownership of a descriptor, also on error. It returns its number in the launcher.
func (p *privateFiles) pass(fd int) (int, error) {
	p.open = append(p.open, os.NewFile(uintptr(fd), "private file"))
	if p.first != 0 {
		return p.first + len(p.open) - 1, nil
	}
	_, err := unix.FcntlInt(uintptr(fd), unix.F_SETFD, 0)
	return fd, os.NewSyscallError("fcntl", err)
}

// close closes our descriptors. Call it once the launcher has started.
func (p *privateFiles) close() {
	for _, file := range p.open {
		file.Close()
	}
}
