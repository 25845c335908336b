package caller

import (
	"cmp"
	"crypto/rand"
	"encoding/gob"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/job/exitstatus"
	"mknet/internal/job/shutdown"
	"mknet/internal/job/workload"
	"mknet/internal/linux/unixfd"
	"mknet/internal/sandbox"
)

// forSudo are the variables with which sudo asks for a password. It gets no others, because
// sudoers may let them pass to root.
var forSudo = []string{
	"PATH", "HOME", "TERM", "LANG", "LANGUAGE", "LC_ALL", "LC_CTYPE", "LC_MESSAGES", "SUDO_ASKPASS", "SUDO_PROMPT",
	"DISPLAY", "WAYLAND_DISPLAY", "XAUTHORITY", "XDG_RUNTIME_DIR", "DBUS_SESSION_BUS_ADDRESS",
	"SSH_AUTH_SOCK", "KRB5CCNAME",
	"TZ", // for the times of flows; sudo checks its value
}

// Sudo runs this program as root, and returns its exit status. After args, the program gets the
// name with which it must call Fetch.
func (c *Caller) Sudo(args ...string) (int, error) {
	program, err := os.Executable()
	if err != nil {
		return 0, err
	}
	name := rand.Text()
	listener, err := net.ListenUnix("unix", address(name))
	if err != nil {
		return 0, err
	}
	defer listener.Close()
	connected := make(chan *net.UnixConn, 1)
	go acceptRoot(listener, connected)
	ways := attempts() // it can wait for standard error, so a signal must still end this process
	signals := sandbox.Notify()
	defer signal.Stop(signals)

	command := slices.Concat([]string{"--", program}, args, []string{name})
	for _, a := range ways {
		sudo, err := startSudo(a, command)
		if err != nil {
			return 0, fmt.Errorf("cannot start sudo: %w\n  -> install sudo, or let root start it", err)
		}
		h := c.handover() // while sudo starts
		select {
		case conn := <-connected:
			return c.serveRoot(sudo, conn, h, signals)
		case s := <-signals:
			interrupt(sudo.Process, s, sudo.ended)
			return exitstatus.OfSignal(s), nil
		case <-sudo.ended:
			if status, known := sudo.status(); known && status.Signaled() {
				return exitstatus.Of(status), nil
			}
		}
	}
	return 0, refusal()
}

// sudoProcess is an attempt that has started.
type sudoProcess struct {
	attempt
	*exec.Cmd
	ended chan struct{}
}

func startSudo(a attempt, command []string) (*sudoProcess, error) {
	sudo := &sudoProcess{
		attempt: a,
		Cmd:     exec.Command("sudo", slices.Concat(a.flags, command)...),
		ended:   make(chan struct{}),
	}
	sudo.Stdin = os.Stdin
	sudo.Stdout = os.Stdout
	if !a.quiet {
		sudo.Stderr = os.Stderr
	}
	sudo.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return !slices.Contains(forSudo, name)
	})
	var pidfd int
	if a.sibling {
		sudo.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_PARENT, PidFD: &pidfd}
	}
	if err := sudo.Start(); err != nil {
		return nil, err
	}
	go func() {
		defer close(sudo.ended)
		if a.sibling {
			awaitEnd(pidfd)
		} else {
			_ = sudo.Wait() // see status
		}
	}()
	return sudo, nil
}

// awaitEnd waits for a process that is not our child, and closes its pidfd.
func awaitEnd(pidfd int) {
	defer unix.Close(pidfd)
	for {
		_, err := unix.Poll([]unix.PollFd{{Fd: int32(pidfd), Events: unix.POLLIN}}, -1)
		if !errors.Is(err, unix.EINTR) {
			return
		}
	}
}

// status is known for a child that has ended.
func (s *sudoProcess) status() (_ syscall.WaitStatus, known bool) {
	if s.ProcessState == nil {
		return 0, false
	}
	return s.ProcessState.Sys().(syscall.WaitStatus), true
}

// serveRoot serves root's process until sudo ends. The user may not signal that process, so
// signals go over the socket.
func (c *Caller) serveRoot(sudo *sudoProcess, conn *net.UnixConn, h handover, signals <-chan os.Signal) (int, error) {
	defer conn.Close()
	defer runtime.KeepAlive(c.Files) // the garbage collector would close them, but the opener needs /dev/fd/N
	root := gob.NewEncoder(conn)
	if err := c.sendFiles(conn, sudo.quiet); err != nil {
		return 0, fmt.Errorf("cannot hand the command to root: %w", err)
	}
	if err := root.Encode(h); err != nil {
		return 0, fmt.Errorf("cannot hand the command to root: %w", err)
	}
	var request shutdown.Request
	reported := make(chan int, 1)
	abandoned := make(chan struct{})
	go func() {
		readStatus(conn, reported)
		request.ForgetSurvived()
		// Root's process has ended. If sudo relays its output (use_pty), sudo can still wait for the reader.
		if request.Await(sudo.wait) != nil {
			close(abandoned)
		}
	}()
	result := exitstatus.Failed
	for {
		select {
		case s := <-signals:
			_ = root.Encode(s) // fails only if it has ended
			request.Record(s)
			result = exitstatus.OfSignal(s)
		case <-abandoned:
			return cmp.Or(<-reported, result), nil
		case <-sudo.ended:
			if status, known := sudo.status(); known {
				return exitstatus.Of(status), nil
			}
			_ = conn.CloseRead() // root's process can outlive a killed sudo
			if status, known := <-reported; known {
				return status, nil
			}
			return result, nil
		}
	}
}

func (s *sudoProcess) wait() error {
	<-s.ended
	return nil
}

// readStatus passes the status of Finish on, and closes the channel. Root's process can also end without Finish.
func readStatus(conn *net.UnixConn, reported chan<- int) {
	defer close(reported)
	var status int
	if gob.NewDecoder(conn).Decode(&status) == nil {
		reported <- status
	}
}

// interrupt ends sudo's question for a password, and lets it turn the terminal's echo on again.
// sudo misses a signal that arrives between its prompt and its read, so the signal is repeated.
func interrupt(sudo *os.Process, s os.Signal, ended <-chan struct{}) {
	for range 10 {
		select {
		case <-ended:
			return
		case <-time.After(200 * time.Millisecond):
			_ = sudo.Signal(s) // fails if it has become root, and then it finds no listener
		}
	}
}

// PathBeforeSudo returns the user's PATH if the parent of this process is sudo, else "".
func PathBeforeSudo() string {
	parent := fmt.Sprint("/proc/", os.Getppid())
	if name, err := os.ReadFile(parent + "/comm"); err != nil || string(name) != "sudo\n" {
		return ""
	}
	variables, _ := os.ReadFile(parent + "/environ") // only a warning depends on it
	return workload.Environment(strings.Split(string(variables), "\x00")).Get("PATH")
}

// acceptRoot closes the listener after root's connection. All users can see its name.
func acceptRoot(listener *net.UnixListener, connected chan<- *net.UnixConn) {
	defer listener.Close()
	for {
		conn, err := listener.AcceptUnix()
		if err != nil {
			return
		}
		if peer, err := unixfd.Peer(conn); err == nil && peer.Uid == 0 {
			connected <- conn
			return
		}
		_ = conn.Close() // nothing was written
	}
}
