package enclosure

import (
	"cmp"
	"encoding/gob"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/run/exitstatus"
)

// Init is the first process of an enclosure. It returns the exit status, and an error if the
// command has not run, or has lost files. Call it on a locked thread, because the command inherits
// from the thread.
func Init(args []string) (int, error) {
	if len(args) != 1 || os.Getpid() != 1 {
		return exitstatus.Failed, errors.New("only `mknetd run` starts this process")
	}
	fd, err := strconv.Atoi(args[0])
	if err != nil {
		return exitstatus.Failed, err
	}
	unix.CloseOnExec(fd)
	control := os.NewFile(uintptr(fd), "control")
	direct := Notify()
	messages := gob.NewDecoder(control)
	var c Command
	if err := messages.Decode(&c); err != nil {
		return exitstatus.Failed, nil // the parent has ended, or tells why
	}
	files, err := mountFiles(&c)
	if err != nil {
		return exitstatus.Failed, err
	}
	if err := c.confineThread(files.writable); err != nil {
		return exitstatus.Failed, err
	}
	if err := awaitParent(control, messages); err != nil {
		return exitstatus.Failed, nil
	}
	allowWithoutCapabilities(c.User.Gid)
	sharePipes()
	if c.Surroundings != nil {
		c.Surroundings.restore()
	}
	p := process{parent: gob.NewEncoder(control)}
	p.pid, err = c.start()
	switch {
	case errors.Is(err, exec.ErrNotFound), errors.Is(err, fs.ErrNotExist):
		return exitstatus.NotFound, err
	case err != nil:
		return exitstatus.CannotStart, fmt.Errorf("%w (the command runs as user %d, see --user)", err, c.User.Uid)
	}
	go files.followHost()
	go func() {
		p.passSignals(messages, direct)
		killAll() // the parent has ended
	}()
	status := p.wait()
	reapAll()
	if err := files.finish(); err != nil {
		return cmp.Or(status, exitstatus.Failed), err
	}
	return status, nil
}

// confineThread limits what the children of this thread can do.
func (c Command) confineThread(writable []string) error {
	if err := errors.Join(leaveKeyring(), dropPrivileges(), filterCalls(rules)); err != nil || c.Strict == nil {
		return err
	}
	return errors.Join(filterCalls(c.Strict.rules()), c.Strict.restrict(writable, c.resolvedSockets()))
}

// killAll ends all other processes of the PID namespace.
func killAll() { _ = unix.Kill(-1, unix.SIGKILL) } // fails if there is none

// reapAll returns when no process of the command can change a file any more.
func reapAll() {
	killAll()
	for {
		if _, err := unix.Wait4(-1, nil, unix.WALL, nil); errors.Is(err, unix.ECHILD) {
			return
		}
	}
}

// start searches the command's PATH as its user's shell would. exec.LookPath would search with
// root's rights, and refuse relative entries such as node_modules/.bin.
func (c Command) start() (pid int, failure error) {
	name := c.Args[0]
	if strings.Contains(name, "/") {
		return c.startFile(name)
	}
	for _, dir := range filepath.SplitList(cmp.Or(c.Env.Get("PATH"), "/usr/local/bin:/usr/bin:/bin")) {
		path := cmp.Or(dir, ".") + "/" + name
		info, err := os.Stat(path)
		exists := err == nil && !info.IsDir()
		if !exists && !errors.Is(err, fs.ErrPermission) { // a home on NFS refuses root
			continue
		}
		pid, err = c.startFile(path)
		if err == nil {
			return pid, nil
		}
		if exists && failure == nil {
			failure = err
		}
	}
	return 0, cmp.Or[error](failure, &exec.Error{Name: name, Err: exec.ErrNotFound})
}

func (c Command) startFile(path string) (int, error) {
	attr := &syscall.ProcAttr{
		Env:   c.Env,
		Files: []uintptr{0, 1, 2},
		Sys:   &syscall.SysProcAttr{Credential: &c.User},
	}
	if c.Strict != nil {
		attr.Sys.Cloneflags = unix.CLONE_NEWIPC // shared memory and message queues have no path
	}
	pid, err := syscall.ForkExec(path, c.Args, attr)
	if errors.Is(err, unix.ENOEXEC) { // the shell tells a script without #! from a foreign program
		pid, err = syscall.ForkExec("/bin/sh", append([]string{"sh", "-c", `exec "$0" "$@"`, path}, c.Args[1:]...), attr)
	}
	if err != nil {
		return 0, &exec.Error{Name: path, Err: err}
	}
	return pid, nil
}
