package netlab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/process"
	"mknet/tests/lab/suite"
)

// CommandTimeout limits every command that Run and Output start. While the gate runs other parts, Chromium and
// doctor's advice for firewalld each take over a minute.
const CommandTimeout = 5 * time.Minute

const (
	namespaceDir    = "/run/netns"
	threadNamespace = "/proc/thread-self/ns/net"
)

var counter atomic.Uint32

// Namespace is a network namespace of a test, with a name in /run/netns.
type Namespace struct {
	Name string
}

// New makes a namespace with lo up, and removes it when the test ends. You may remove it
// earlier, see Remove.
func New(t testing.TB) *Namespace {
	t.Helper()
	suite.Root(t)
	ns := &Namespace{Name: fmt.Sprintf("t%d-%d", os.Getpid(), counter.Add(1))}
	if err := MakeNamespace(ns.Name); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ns.Remove(t) })
	return ns
}

// MakeNamespace makes a namespace with lo up, like `ip netns add`, but without starting
// programs, because that takes most of the time.
func MakeNamespace(name string) error {
	path := namespaceDir + "/" + name
	f, err := os.OpenFile(path, os.O_RDONLY|os.O_CREATE|os.O_EXCL, 0)
	if err != nil {
		return fmt.Errorf("make namespace %s: %w", name, err)
	}
	f.Close()
	err = apart(func() error { return unix.Unshare(unix.CLONE_NEWNET) }, func() error {
		if err := unix.Mount(threadNamespace, path, "", unix.MS_BIND, ""); err != nil {
			return fmt.Errorf("mount %s: %w", path, err)
		}
		return errors.Join(resetSysctls(), End{Link: "lo"}.raise())
	})
	if err != nil {
		return errors.Join(fmt.Errorf("make namespace %s: %w", name, err), RemoveNamespace(name))
	}
	return nil
}

// RemoveNamespace removes a namespace. It is no error if there is none.
func RemoveNamespace(name string) error {
	path := namespaceDir + "/" + name
	if err := unix.Unmount(path, unix.MNT_DETACH); err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("unmount %s: %w", path, err)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove namespace %s: %w", name, err)
	}
	return nil
}

// Path returns the namespace's file, for CNI_NETNS.
func (n *Namespace) Path() string { return namespaceDir + "/" + n.Name }

// Remove deletes the namespace. It is no error if there is none.
func (n *Namespace) Remove(t testing.TB) {
	t.Helper()
	if err := RemoveNamespace(n.Name); err != nil {
		t.Fatal(err)
	}
}

// Command prepares a command that runs inside the namespace.
func (n *Namespace) Command(ctx context.Context, name string, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, "nsenter", append([]string{"--net=" + n.Path(), "--", name}, args...)...)
}

// Run runs a command inside the namespace and returns its standard output without the last
// line break. The test fails if the command does.
func (n *Namespace) Run(t testing.TB, name string, args ...string) string {
	t.Helper()
	suite.Root(t)
	out, err := n.Try(name, args...)
	if err != nil {
		t.Fatalf("namespace %s: %v", n.Name, err)
	}
	return out
}

// Try is like Run, but returns an error with the output if the command fails. If n is nil,
// it runs on the private host.
func (n *Namespace) Try(name string, args ...string) (string, error) {
	if n == nil {
		return Try(name, args...)
	}
	return TryIn(n.Path(), name, args...)
}

// TryIn is like Try, for the path of a namespace. A thread inside the namespace starts the
// program, because nsenter would be a second program each time.
func TryIn(path, name string, args ...string) (string, error) {
	out, err := output(func(start func() error) error { return enter(path, start) }, name, args...)
	if err != nil {
		return out, fmt.Errorf("in %s: %w", path, err)
	}
	return out, nil
}

// Do runs f with its thread inside the namespace (nil: the host). A socket stays in the
// namespace in which it was made. A new goroutine does not, so f must not start any that
// need the namespace.
func (n *Namespace) Do(t testing.TB, f func()) {
	t.Helper()
	suite.Root(t)
	if err := n.within(func() error { f(); return nil }); err != nil {
		t.Fatalf("enter namespace %s: %v", n.Name, err)
	}
}

// enter runs f with its thread inside a namespace.
func enter(path string, f func() error) error {
	target, err := os.Open(path)
	if err != nil {
		return err
	}
	defer target.Close()
	return apart(func() error { return setns(target) }, f)
}

// apart runs f in a new goroutine, after change has moved its thread to another namespace.
func apart(change, f func() error) error {
	done := make(chan error, 1)
	go func() {
		// If the thread cannot return to the host's namespace, it stays locked, and Go
		// destroys it.
		runtime.LockOSThread()
		host, err := os.Open(threadNamespace)
		if err == nil {
			defer host.Close()
			err = change()
		}
		if err != nil {
			runtime.UnlockOSThread()
			done <- err
			return
		}
		finished := false
		defer func() {
			if err := setns(host); err == nil {
				runtime.UnlockOSThread()
			}
			if !finished { // f has called t.FailNow, which ends the goroutine
				done <- nil
			}
		}()
		err = f()
		finished = true
		done <- err
	}()
	return <-done
}

func setns(f *os.File) error { return unix.Setns(int(f.Fd()), unix.CLONE_NEWNET) }

// Run runs a command on the private host and returns its standard output.
func Run(t testing.TB, name string, args ...string) string {
	t.Helper()
	suite.Root(t)
	return Output(t, name, args...)
}

// Output is Run for a command that needs neither root nor the private host.
func Output(t testing.TB, name string, args ...string) string {
	t.Helper()
	out, err := Try(name, args...)
	if err != nil {
		t.Fatalf("host: %v", err)
	}
	return out
}

// Try is like Run, but returns an error with the output if the command fails.
func Try(name string, args ...string) (string, error) {
	return output(func(start func() error) error { return start() }, name, args...)
}

// output runs a command, and waits for the addresses that it adds. begin calls start in the right namespace.
func output(begin func(start func() error) error, name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), CommandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	var stdout, stderr strings.Builder
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err := begin(cmd.Start)
	if err == nil {
		err = cmd.Wait()
	}
	line := strings.Join(cmd.Args, " ")
	if err == nil && addsAddress.MatchString(line) {
		err = awaitAddresses()
	}
	if err != nil {
		return stdout.String(), fmt.Errorf("%s: %w: %s%s", line, err, stdout.String(), stderr.String())
	}
	return strings.TrimRight(stdout.String(), "\n"), nil
}

// Eventually repeats f until it returns nil. If that takes longer than limit, the test
// fails with the last error. Choose limits for a machine that is ten times slower than
// yours.
func Eventually(t testing.TB, limit time.Duration, f func() error) {
	t.Helper()
	var err error
	if !process.Until(limit, func() bool { err = f(); return err == nil }) {
		t.Fatalf("not within %s: %v", limit, err)
	}
}

// Await is Eventually for an effect of a process. It fails at once if that process has ended without the effect.
func Await(t testing.TB, p *process.Process, limit time.Duration, f func() error) {
	t.Helper()
	Eventually(t, limit, func() error {
		ended := p.Ended() // first, because it may have its effect and end during f
		err := f()
		if err != nil && ended {
			t.Fatalf("%s has ended (%s): %v", filepath.Base(p.Path), p.ProcessState, err)
		}
		return err
	})
}
