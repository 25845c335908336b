package caller

import (
	"crypto/rand"
	"encoding/gob"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"mknet/mknetd/internal/kernel/enclosure"
)

// forSudo are the variables with which sudo asks for a password. It gets no others, because
// sudoers may let them pass to root.
var forSudo = []string{
	"PATH", "HOME", "TERM", "LANG", "LANGUAGE", "LC_ALL", "LC_CTYPE", "LC_MESSAGES", "SUDO_ASKPASS", "SUDO_PROMPT",
	"DISPLAY", "WAYLAND_DISPLAY", "XAUTHORITY", "XDG_RUNTIME_DIR", "DBUS_SESSION_BUS_ADDRESS", "SSH_AUTH_SOCK", "KRB5CCNAME",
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
	sudo := exec.Command("sudo", slices.Concat([]string{"--", program}, args, []string{name})...)
	sudo.Stdin, sudo.Stdout, sudo.Stderr = os.Stdin, os.Stdout, os.Stderr
	sudo.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return !slices.Contains(forSudo, name)
	})
	signals := enclosure.Notify()
	defer signal.Stop(signals)
	if err := sudo.Start(); err != nil {
		return 0, fmt.Errorf("run needs root, and cannot start sudo: %w\n  -> install sudo, or let root start run with --user", err)
	}
	return c.attend(sudo, listener, signals)
}

// attend serves root's process until sudo ends. The user may not signal that process, so
// signals go over the socket.
func (c *Caller) attend(sudo *exec.Cmd, listener *net.UnixListener, signals <-chan os.Signal) (int, error) {
	ended, connected := make(chan struct{}), make(chan *net.UnixConn, 1)
	var failure error
	go func() { failure = sudo.Wait(); close(ended) }()
	go acceptRoot(listener, connected)
	var root *gob.Encoder
	for {
		select {
		case conn := <-connected:
			defer conn.Close()
			root = gob.NewEncoder(conn)
			if err := c.send(conn, root); err != nil {
				return 0, fmt.Errorf("hand the command to root: %w", err)
			}
		case s := <-signals:
			if root != nil {
				_ = root.Encode(s) // fails only if it has ended
				continue
			}
			interrupt(sudo.Process, s, ended)
			return enclosure.StatusOf(syscall.WaitStatus(s.(syscall.Signal))), nil
		case <-ended:
			if sudo.ProcessState == nil {
				return 0, failure
			}
			status := sudo.ProcessState.Sys().(syscall.WaitStatus)
			if root == nil && !status.Signaled() {
				return 0, errors.New("run needs root, and sudo has not started it\n  -> ask for the right to use sudo, or let root start run with --user")
			}
			return enclosure.StatusOf(status), nil
		}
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
	return enclosure.Environment(strings.Split(string(variables), "\x00")).Get("PATH")
}

// acceptRoot closes the listener after root's connection. All users can see its name.
func acceptRoot(listener *net.UnixListener, connected chan<- *net.UnixConn) {
	defer listener.Close()
	for {
		conn, err := listener.AcceptUnix()
		if err != nil {
			return
		}
		if peer, err := peerOf(conn); err == nil && peer.Uid == 0 {
			connected <- conn
			return
		}
		_ = conn.Close() // nothing was written
	}
}
