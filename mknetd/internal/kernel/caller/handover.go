package caller

import (
	"encoding/binary"
	"encoding/gob"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"strconv"
	"strings"
	"syscall"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/enclosure"
)

// The user's process sends each descriptor with its number in four bytes, and then the number 0.
// A handover follows, and then each signal that the process gets.
type handover struct {
	Args, Env []string
	OpenFiles uint64 // the soft limit; 0 if it is not known
	Umask     int
}

// maxDescriptor is the kernel's default for fs.nr_open.
const maxDescriptor = 1 << 20

func address(name string) *net.UnixAddr {
	return &net.UnixAddr{Net: "unix", Name: "@mknetd-run-" + name}
}

func (c *Caller) send(conn *net.UnixConn, messages *gob.Encoder) error {
	for number, f := range c.Files {
		if _, _, err := conn.WriteMsgUnix(binary.BigEndian.AppendUint32(nil, uint32(number)), unix.UnixRights(int(f.Fd())), nil); err != nil {
			return err
		}
	}
	if _, err := conn.Write(make([]byte, 4)); err != nil {
		return err
	}
	umask := unix.Umask(0o077) // the only call that reads it
	unix.Umask(umask)
	return messages.Encode(handover{Args: c.Args, Env: c.Env, Umask: umask, OpenFiles: openFilesOfChildren()})
}

// openFilesOfChildren asks a child, because Go has raised the limit of this process.
func openFilesOfChildren() uint64 {
	out, _ := exec.Command("/bin/sh", "-c", "ulimit -n").Output()
	limit, _ := strconv.ParseUint(strings.TrimSpace(string(out)), 10, 64) // 0 after any error
	return limit
}

// Fetch returns the user whose call of Sudo has started this process. From then on this process
// has that user's umask, forward gets the signals of the user's process, and both end together.
func Fetch(name string, forward func(syscall.Signal)) (*Caller, error) {
	if _, err := enclosure.Inherited(); err != nil { // those of sudo are not for the command
		return nil, err
	}
	conn, err := net.DialUnix("unix", nil, address(name))
	if err != nil {
		return nil, err
	}
	messages := gob.NewDecoder(conn)
	c, err := receive(conn, messages)
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	go func() {
		for s := syscall.Signal(0); messages.Decode(&s) == nil; {
			forward(s)
		}
		os.Exit(enclosure.StatusFailed) // the user's process was killed
	}()
	return c, nil
}

func receive(conn *net.UnixConn, messages *gob.Decoder) (*Caller, error) {
	peer, err := peerOf(conn)
	if err != nil {
		return nil, err
	}
	if fmt.Sprint(peer.Uid) != os.Getenv("SUDO_UID") {
		return nil, fmt.Errorf("user %d answers, who has not called sudo", peer.Uid)
	}
	c := &Caller{User: &syscall.Credential{Uid: peer.Uid, Gid: peer.Gid}}
	if c.User.Groups, err = groupsOf(peer.Pid); err != nil {
		return nil, err
	}
	if c.Files, err = receiveFiles(conn); err != nil {
		return nil, err
	}
	var h handover
	if err := messages.Decode(&h); err != nil {
		return nil, err
	}
	c.Args, c.Env = h.Args, h.Env
	unix.Umask(h.Umask)
	c.OpenFiles = openFilesOf(int(peer.Pid), h.OpenFiles)
	c.takeTerminal(int(peer.Pid))
	if group, err := unix.Getpgid(int(peer.Pid)); err == nil && group == unix.Getpgrp() {
		// Ctrl-Z stops the user's process, which the shell watches. If we stopped too, sudo would
		// repeat the signal after `fg`. Unlike Ignore, Notify is not passed on to the command.
		signal.Notify(make(chan os.Signal, 1), unix.SIGTSTP)
	}
	return c, nil
}

func receiveFiles(conn *net.UnixConn) (map[int]*os.File, error) {
	files := map[int]*os.File{}
	for {
		data, control := make([]byte, 4), make([]byte, unix.CmsgSpace(4))
		_, n, _, _, err := conn.ReadMsgUnix(data, control)
		number := int(binary.BigEndian.Uint32(data))
		if err != nil || number == 0 {
			return files, err
		}
		var fds []int
		if parts, err := unix.ParseSocketControlMessage(control[:n]); err == nil && len(parts) == 1 {
			fds, _ = unix.ParseUnixRights(&parts[0]) // none after an error
		}
		if len(fds) != 1 || number <= unix.Stderr || number >= maxDescriptor {
			return nil, fmt.Errorf("descriptor %d has not arrived", number)
		}
		files[number] = os.NewFile(uintptr(fds[0]), fmt.Sprint("/dev/fd/", number))
	}
}

func peerOf(conn *net.UnixConn) (peer *unix.Ucred, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return nil, err
	}
	closed := raw.Control(func(fd uintptr) { peer, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	return peer, errors.Join(closed, err)
}

// openFilesOf takes the hard limit from the kernel, because a user may not choose it. prlimit(2)
// would need CAP_SYS_RESOURCE, which root lacks in many containers.
func openFilesOf(pid int, soft uint64) *unix.Rlimit {
	limits, _ := os.ReadFile(fmt.Sprintf("/proc/%d/limits", pid)) // the scan fails without it
	_, line, _ := strings.Cut(string(limits), "Max open files")
	var raised, hard uint64
	if _, err := fmt.Sscan(line, &raised, &hard); err != nil || soft == 0 {
		return nil
	}
	return &unix.Rlimit{Cur: min(soft, hard), Max: hard}
}

var groupsLine = regexp.MustCompile(`(?m)^Groups:.*`)

// groupsOf asks the kernel, because /etc/group lacks the groups of a directory service.
func groupsOf(pid int32) (groups []uint32, _ error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	for word := range strings.FieldsSeq(string(groupsLine.Find(status))) {
		if id, err := strconv.ParseUint(word, 10, 32); err == nil {
			groups = append(groups, uint32(id))
		}
	}
	return groups, err
}

// takeTerminal gives the caller the terminal that sudo has made for this process (use_pty).
// Otherwise the command could not open /dev/stderr.
func (c *Caller) takeTerminal(callerPID int) {
	own, callers := terminalOf(os.Getpid()), terminalOf(callerPID)
	if own == 0 || callers == 0 || own == callers {
		return
	}
	for fd := range unix.Stderr + 1 {
		var s unix.Stat_t
		if unix.Fstat(fd, &s) == nil && s.Mode&unix.S_IFMT == unix.S_IFCHR && s.Rdev == own {
			_ = unix.Fchown(fd, int(c.User.Uid), -1) // the descriptor works without it
		}
	}
}

// terminalOf returns the device number of a process's controlling terminal, or 0.
func terminalOf(pid int) uint64 {
	process, err := procfs.NewProc(pid)
	if err != nil {
		return 0
	}
	stat, _ := process.Stat() // empty if it has ended
	return uint64(stat.TTY)
}
