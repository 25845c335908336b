// Package workload starts a user's command in the same way on the host and in a child kernel.
package workload

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// DenialsVariable names the file in which a command reads its denials.
const DenialsVariable = "MKNET_DENIALS"

// Start searches the command's PATH as its user's shell would. exec.LookPath would search with
// root's rights, and refuse relative entries such as node_modules/.bin. The error is an *exec.Error.
func Start(args []string, attr *syscall.ProcAttr) (pid int, failure error) {
	name := args[0]
	if strings.Contains(name, "/") {
		return startFile(name, args, attr)
	}
	for _, dir := range filepath.SplitList(cmp.Or(Environment(attr.Env).Get("PATH"), "/usr/local/bin:/usr/bin:/bin")) {
		path := cmp.Or(dir, ".") + "/" + name
		info, err := os.Stat(From(attr.Dir, path))
		exists := err == nil && !info.IsDir()
		if !exists && !errors.Is(err, fs.ErrPermission) { // a home on NFS refuses root
			continue
		}
		pid, err = startFile(path, args, attr)
		if err == nil {
			return pid, nil
		}
		if exists && failure == nil {
			failure = err
		}
	}
	return 0, cmp.Or[error](failure, &exec.Error{Name: name, Err: exec.ErrNotFound})
}

// From returns the path that a process means in the working directory dir. An empty dir is our own.
func From(dir, path string) string {
	if dir == "" || filepath.IsAbs(path) {
		return path
	}
	return dir + "/" + path
}

func startFile(path string, args []string, attr *syscall.ProcAttr) (int, error) {
	pid, err := syscall.ForkExec(path, args, attr)
	if errors.Is(err, unix.ENOEXEC) { // the shell tells a script without #! from a foreign program
		var shellErr error
		pid, shellErr = syscall.ForkExec("/bin/sh", append([]string{"sh", "-c", `exec "$0" "$@"`, path}, args[1:]...), attr)
		if shellErr == nil {
			return pid, nil
		}
	}
	if err != nil {
		return 0, &exec.Error{Name: path, Err: err}
	}
	return pid, nil
}
