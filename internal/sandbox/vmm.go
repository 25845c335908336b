package sandbox

import (
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/job/exitstatus"
	"mknet/internal/job/workload"
)

// SocketDir has the sockets of a VMM's servers. It is root's while the child runs: a server follows links there.
const SocketDir = "/dev/mknetd-sockets"

// VMM describes the programs beside a launcher. They all run as the command's user.
type VMM struct {
	Servers []Server
	// Door is a socket in SocketDir, or empty. The first connection to it closes Running.Knocked.
	Door    string
	Devices map[string]uint64 // the numbers of character devices that the user can open, by their paths in /dev
	Modules Modules

	shared []string // see sharedPaths
}

// Server is a program that serves the launcher, such as virtiofsd.
type Server struct {
	Args      []string
	Inherited string   // a socket in SocketDir that it gets as descriptor 3; may be empty
	Sockets   []string // those that it makes there; the launcher starts when they listen
	// Capabilities are for a program that insists on confining itself.
	Capabilities []uintptr
	// ReservedFiles are the descriptors of its limit that it may refuse to use for the child.
	ReservedFiles uint64

	program *os.File
}

// openPrograms comes before the mounts. The user may not reach the directory of a server, or it may be in /tmp.
func (v *VMM) openPrograms() (err error) {
	if v == nil {
		return nil
	}
	for i, s := range v.Servers {
		v.Servers[i].program, err = os.OpenFile(s.Args[0], unix.O_PATH, 0)
		if err != nil {
			return err
		}
	}
	return nil
}

// Started is the first reply of a VMM's sandbox.
type Started struct {
	Env    workload.Environment // of the Command, as strict mode has changed it
	Shared []string             // the files and directories to which both the child and the host can write
}

func (v *VMM) capabilities() (all []uintptr) {
	if v == nil {
		return nil
	}
	for _, s := range v.Servers {
		all = append(all, s.Capabilities...)
	}
	return all
}

// confineVMM is the strict filter for a launcher and its servers.
func (c Command) confineVMM() error {
	// virtiofsd changes its groups, and fails if it cannot. But the child's files need all groups of the user. So the
	// programs inherit them from this thread, and the filter skips each setgroups(2).
	var groups []int
	for _, group := range c.User.Groups {
		groups = append(groups, int(group))
	}
	if err := unix.Setgroups(groups); err != nil {
		return os.NewSyscallError("setgroups", err)
	}
	return filterCalls(slices.Concat(strictRules, []rule{
		{call: "setgroups", errno: 0},
		{call: "chroot", errno: 0}, // QEMU's virtiofsd names "/", which changes nothing
		// virtiofsd takes the IDs of the child's process to make a file. So the files of the child's root become the user's.
		{call: "setresuid", errno: 0},
		{call: "setresgid", errno: 0},
	}))
}

// addFiles completes the private /dev.
func (v *VMM) addFiles(user uint32) error {
	errs := []error{os.Mkdir(SocketDir, 0o711), os.Chown(SocketDir, int(user), -1)}
	for path, number := range v.Devices {
		errs = append(errs, unix.Mknod(path, unix.S_IFCHR|0o600, int(number)), os.Chown(path, int(user), -1))
	}
	return errors.Join(errs...)
}

// runVMM returns when the launcher has ended, or a server that it needs.
func (c Command) runVMM(parent parent) (int, error) {
	go func() {
		_, _ = io.Copy(io.Discard, parent.control) // it sends no more
		killAll()
	}()
	inherited := launcherFiles(int(parent.control.Fd()))
	if c.Surroundings != nil { // the user's limits are meant for a command, and not for the memory of a whole machine
		_ = unix.Setpriority(unix.PRIO_PROCESS, 0, c.Surroundings.Nice) // root may not raise it in many containers
	}
	door, err := listen(c.VMM.Door)
	if err != nil {
		return exitstatus.Failed, err
	}
	if err := c.indexModules(); err != nil {
		return exitstatus.Failed, err
	}
	watch := c.watchServers()
	servers, err := c.startServers()
	if err != nil {
		return exitstatus.Failed, err
	}
	launcher, err := workload.Start(c.Args, c.processAttributes(inherited...))
	if err != nil {
		return exitstatus.Failed, fmt.Errorf("%w (the launcher runs as user %d, see --user)", err, c.User.Uid)
	}
	replies := gob.NewEncoder(parent.control)
	if err := replies.Encode(Started{Env: c.Env, Shared: c.VMM.shared}); err != nil {
		return exitstatus.Failed, nil // the parent has ended
	}
	if door != nil {
		go func() {
			defer door.Close()
			if conn, err := door.Accept(); err == nil {
				conn.Close()
				_ = replies.Encode(true) // it fails if the parent has ended
			}
		}()
	}
	status, err := awaitLauncher(launcher, servers)
	if trouble := watch.result(); trouble != nil {
		return exitstatus.Failed, errors.Join(err, trouble)
	}
	return status, err
}

// launcherFiles returns the launcher's descriptors, and keeps them from the servers.
func launcherFiles(control int) []uintptr {
	fds := []uintptr{0, 1, 1}
	for fd := firstExtra; fd < control; fd++ {
		unix.CloseOnExec(fd)
		fds = append(fds, uintptr(fd))
	}
	return fds
}

// listeningSocket must run on the confined thread, or Landlock would keep the sandbox's programs from the socket.
func listeningSocket(path string) (*os.File, error) {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("socket", err)
	}
	socket := os.NewFile(uintptr(fd), path)
	if err := errors.Join(unix.Bind(fd, &unix.SockaddrUnix{Name: path}), unix.Listen(fd, 1)); err != nil {
		return nil, errors.Join(fmt.Errorf("listen on %s: %w", path, err), socket.Close())
	}
	return socket, nil
}

// listen returns nil for an empty path.
func listen(path string) (net.Listener, error) {
	if path == "" {
		return nil, nil
	}
	socket, err := listeningSocket(path)
	if err != nil {
		return nil, err
	}
	defer socket.Close()
	return net.FileListener(socket)
}

// sealSockets keeps the child from adding a file. The sockets open to the shim, which has no capabilities.
func sealSockets() error {
	errs := []error{os.Chown(SocketDir, 0, -1)}
	entries, err := os.ReadDir(SocketDir)
	for _, entry := range entries {
		if entry.Type() == os.ModeSocket {
			errs = append(errs, os.Chmod(SocketDir+"/"+entry.Name(), 0o666))
		}
	}
	return errors.Join(append(errs, err)...)
}

// serverGrace tells a server that fails from one that ends with its launcher.
const serverGrace = 2 * time.Second

// awaitLauncher ends the launcher if it has lost a server, because the child would wait for that for ever.
func awaitLauncher(launcher int, servers map[int]*startedServer) (int, error) {
	var lost error
	var kill *time.Timer
	for {
		var how syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &how, 0, nil)
		switch {
		case err != nil && !errors.Is(err, unix.EINTR):
			return exitstatus.Failed, err
		case pid == launcher && kill != nil && !kill.Stop():
			return exitstatus.Failed, lost
		case pid == launcher:
			return exitstatus.Of(how), nil
		case servers[pid] != nil && kill == nil:
			lost = servers[pid].failure(how)
			kill = time.AfterFunc(serverGrace, killAll)
		}
	}
}
