// Package netlab is for all tests that create kernel objects. It runs each test in a
// private host: the test binary again, with separate network and mount namespaces. So no
// test touches the machine's network. After each test it checks that nothing is left.
//
//	func TestMain(m *testing.M) { netlab.Main(m) }
//
//	func TestX(t *testing.T) {
//		netlab.Clean(t)          // compares the private host before and after
//		pod := netlab.New(t)     // a network namespace of the test's own
//		pod.Run(t, "ip", "link") // a command inside it
//	}
//
// A private host has an empty /run, /sys, /var/lib/cni and /etc/cni. The tests of a package
// run in parallel, see `go test -parallel N`. They share other files, and limits of the
// kernel such as nf_conntrack_max. Subtests, benchmarks and profiles run in one host.
package netlab

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/process"
	"mknet/tests/lab/suite"
)

// insideEnv is set in a private host.
const insideEnv = "MKNET_NETLAB"

// labDir has netlab's own files in a private host.
const labDir = "/run/netlab"

// The main thread stays in its namespace, because /proc/self shows that one.
func init() { runtime.LockOSThread() }

// Main runs each test of m in a separate private host, several in parallel, and exits with
// their status. Without privileges it makes no private host, and the tests that call suite.Root are skipped.
func Main(m *testing.M) {
	flag.Parse()
	if testFlag[bool]("test.fuzzworker") || testFlag[string]("test.list") != "" {
		os.Exit(m.Run()) // a worker of a fuzzing run is inside already, and a list needs no host
	}
	if suite.CheckPrivileges() != nil {
		os.Exit(m.Run())
	}
	if !Inside() && !testing.Short() {
		if tests := choose(); len(tests) > 1 {
			os.Exit(spread(tests))
		}
	}
	Private(m.Run)
}

// Private is like Main, for a program that is no test: it runs f in a private host and
// exits with f's status. Call it first in main.
func Private(f func() int) {
	if os.Getenv(insideEnv) != "" {
		_ = os.Unsetenv(insideEnv) // programs started from here need their own hosts
		os.Exit(runInside(f))
	}
	if err := suite.CheckPrivileges(); err != nil {
		fmt.Fprintf(os.Stderr, "netlab: %v: run this as root, on a machine or in a container with --privileged\n", err)
		os.Exit(1)
	}
	// A namespace belongs to a thread, and only the thread that calls exec continues.
	runtime.LockOSThread()
	err := unix.Unshare(unix.CLONE_NEWNET | unix.CLONE_NEWNS)
	if err == nil {
		err = unix.Exec("/proc/self/exe", os.Args, append(os.Environ(), insideEnv+"=1"))
	}
	fmt.Fprintln(os.Stderr, "netlab: start the private host:", err)
	os.Exit(1)
}

// runInside fails if a program that f has started reports a data race.
func runInside(f func() int) int {
	// Under nohup, the tests' programs would inherit an ignored SIGHUP. A caught signal has its default after exec.
	if signal.Ignored(unix.SIGHUP) {
		signal.Notify(make(chan os.Signal, 1), unix.SIGHUP)
	}
	var races func() []string
	err := setUpHost()
	if err == nil {
		races, err = process.WatchRaces(labDir + "/races")
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "netlab: set up the private host:", err)
		return 1
	}
	status := f()
	for _, report := range races() {
		fmt.Fprintln(os.Stderr, "netlab: a program has a data race:", report)
		status = 1
	}
	return status
}

// privateHost is this binary, in new network and mount namespaces.
func privateHost(args []string) *exec.Cmd {
	cmd := exec.Command("/proc/self/exe", args...)
	cmd.Env = append(os.Environ(), insideEnv+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS,
		Pdeathsig:  syscall.SIGKILL, // if `go test` is killed, the private host ends too
	}
	return cmd
}

// setUpHost makes the new namespaces look like a host: /run and the CNI folders are empty,
// /sys shows this network namespace, lo is up. The machine's mounts do not change.
func setUpHost() error {
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("make mounts private: %w", err)
	}
	if err := unix.Mount("tmpfs", "/run", "tmpfs", 0, "mode=0755"); err != nil {
		return fmt.Errorf("mount /run: %w", err)
	}
	// A new sysfs shows the links of this namespace. Keep the cgroup tree and bpffs of the
	// old one.
	const stash = labDir + "/cgroup"
	if err := os.MkdirAll(stash, 0o755); err != nil {
		return fmt.Errorf("make a mount point: %w", err)
	}
	if err := unix.Mount("/sys/fs/cgroup", stash, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("keep /sys/fs/cgroup: %w", err)
	}
	// Covered mounts would stay in mountinfo. podman fails if it finds one below /sys/kernel, such as tracefs.
	if err := unix.Unmount("/sys", unix.MNT_DETACH); err != nil && !errors.Is(err, unix.EINVAL) {
		return fmt.Errorf("detach the old /sys: %w", err)
	}
	if err := unix.Mount("sysfs", "/sys", "sysfs", 0, ""); err != nil {
		return fmt.Errorf("mount /sys: %w", err)
	}
	if err := unix.Mount(stash, "/sys/fs/cgroup", "", unix.MS_MOVE, ""); err != nil {
		return fmt.Errorf("restore /sys/fs/cgroup: %w", err)
	}
	if err := unix.Mount("bpf", "/sys/fs/bpf", "bpf", 0, "mode=0700"); err != nil {
		return fmt.Errorf("mount bpffs: %w", err)
	}
	// A kernel without overlays will do if the machine has the directories.
	if err := errors.Join(overlay("/etc"), overlay("/var/lib")); err != nil && !errors.Is(err, unix.ENODEV) {
		return fmt.Errorf("mount overlays on /etc and /var/lib: %w", err)
	}
	for dir, mode := range map[string]os.FileMode{
		"/var/lib/cni": 0o755, "/etc/cni": 0o755, "/var/lib/mknet": 0o700, "/etc/mknetd": 0o755, "/var/tmp/mknet": 0o711,
	} {
		if err := EmptyDirectory(dir, mode); err != nil {
			return err
		}
	}
	if err := ownResolvConf(); err != nil {
		return err
	}
	for _, dir := range []string{namespaceDir, "/run/lock"} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return fmt.Errorf("make %s: %w", dir, err)
		}
	}
	// Like ip-netns(8), so that names from before and after the mount are the same.
	if err := unix.Mount(namespaceDir, namespaceDir, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("mount %s: %w", namespaceDir, err)
	}
	if err := unix.Mount("", namespaceDir, "", unix.MS_SHARED|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("share %s: %w", namespaceDir, err)
	}
	if !HasKVM() {
		if err := HideKVM(); err != nil {
			return err
		}
	}
	return errors.Join(resetSysctls(), End{Link: "lo"}.raise(), openLoop())
}
