package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
	"mknet/tests/lab/sites"
)

const (
	archiveDir = "my mknet" // a step must quote it
	firstJob   = "bin/mknetd run --allow a.test -- curl -ksS https://a.test"
	namesPath  = api.DefaultSocket + ".names"
)

// newcomer has a shell in an unpacked archive, on a host without mknet, its configuration and systemd.
type newcomer struct {
	desk
	typed *process.Shell
}

func newNewcomer(t *testing.T, isRoot bool) newcomer {
	n := node.Prepare(t)
	sites.Around(t, n)
	sites.Serve(t, n.Internet, 443, nil)
	netlab.Must(t, os.Chmod(n.Dir, 0o755))
	d := desk{runner{n}, n.Dir + "/home"}
	privateEtc(t)
	d.addUser(t)
	dir := d.unpack(t, archiveDir+"/bin")
	netlab.Run(t, "cp", "-r", "../../../deploy", dir+"/..")

	cmd := d.shell(t)
	cmd.Dir = filepath.Dir(dir)
	cmd.Cancel = nil // the shell outlives the time for one command
	cmd.SysProcAttr.Setsid = false
	if isRoot {
		cmd.SysProcAttr.Credential = nil
	}
	shell, err := process.StartShell(n.Dir+"/shell.log", cmd)
	netlab.Must(t, err)
	t.Cleanup(func() {
		stopListener(t, namesPath)
		stopListener(t, api.DefaultSocket)
		shell.Kill()
		netlab.Run(t, n.Daemon, "purge", "--yes")
	})
	return newcomer{d, shell}
}

// unpack gives the user a copy of the programs, and returns its directory.
func (d desk) unpack(t *testing.T, inHome string) string {
	dir := filepath.Join(d.home, inHome)
	netlab.Run(t, "install", "-D", "-t", dir, d.Daemon, d.Shim, d.Agent, d.Programs.CNI)
	netlab.Run(t, "chown", "-R", fmt.Sprint(devID), d.home)
	return dir
}

// stopListener ends the daemon that a pasted step has started on a socket of the private host.
func stopListener(t *testing.T, socket string) {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	netlab.Must(t, err)
	defer unix.Close(fd)
	if unix.Connect(fd, &unix.SockaddrUnix{Name: socket}) != nil {
		return
	}
	peer, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
	netlab.Must(t, err)
	netlab.Must(t, unix.Kill(int(peer.Pid), unix.SIGTERM))
	hasEnded := func() bool { return unix.Access(fmt.Sprintf("/proc/%d/exe", peer.Pid), unix.F_OK) != nil }
	if !process.Until(node.Patience, hasEnded) {
		t.Errorf("the listener of %s does not end", socket)
	}
}

// enter returns the output and messages of a line.
func (c newcomer) enter(t *testing.T, line string) string {
	t.Helper()
	out, _, err := c.typed.Run(line, node.Patience)
	t.Logf("$ %s\n%s", line, out)
	netlab.Must(t, err)
	return out
}

var printedStep = regexp.MustCompile(`(?m)(?:^  -> [^:\n]*|; start it): (.*)`)

// stepIn returns the command of the first step in some messages.
func stepIn(t *testing.T, messages string) string {
	t.Helper()
	found := printedStep.FindStringSubmatch(messages)
	if found == nil {
		t.Fatalf("no step is in these messages:\n%s", messages)
	}
	return found[1]
}

// followAdvice enters a line that must print a step, and then that step.
func (c newcomer) followAdvice(t *testing.T, line string) {
	t.Helper()
	c.enter(t, stepIn(t, c.enter(t, line)))
}

// hideIPTables removes iptables from the private host. A model of apt-get brings it back.
func (c newcomer) hideIPTables(t *testing.T) {
	netlab.Run(t, "sh", "-ec", `mkdir -m 755 "$0/upper" "$0/work" "$0/saved"
		mount -t overlay -o "lowerdir=/usr/sbin,upperdir=$0/upper,workdir=$0/work" sbin /usr/sbin
		mv /usr/sbin/iptables* "$0/saved"
		printf '#!/bin/sh\n[ "$*" != "install iptables" ] || mv %s/saved/* /usr/sbin\n' "$0" > /usr/sbin/apt-get
		chmod 755 /usr/sbin/apt-get`, c.Dir)
	t.Cleanup(func() { netlab.Must(t, unix.Unmount("/usr/sbin", unix.MNT_DETACH)) })
}

func TestArchiveLeadsAUserToAJob(t *testing.T) {
	c := newNewcomer(t, false)
	netlab.Contains(t, stepIn(t, c.enter(t, "deploy/install.sh")), "sudo '"+c.home+"/"+archiveDir+"/deploy/install.sh'")
	netlab.Contains(t, stepIn(t, c.enter(t, "bin/mknetd names")), "sudo ")
	c.hideIPTables(t)
	serveAsRoot := stepIn(t, c.enter(t, "bin/mknetd serve"))
	c.followAdvice(t, serveAsRoot)
	c.followAdvice(t, firstJob)
	netlab.Contains(t, c.enter(t, firstJob), "site a.test")

	stopListener(t, namesPath)
	_, warning, _ := strings.Cut(c.enter(t, "bin/mknetd run --allow a.test true"), "the DNS proxy does not run")
	c.enter(t, stepIn(t, warning))
	netlab.Eventually(t, node.Patience, process.Listens(namesPath))
	netlab.Contains(t, c.enter(t, firstJob), "site a.test")
}

func TestArchiveLeadsRootToAJob(t *testing.T) {
	c := newNewcomer(t, true)
	netlab.Must(t, os.MkdirAll("/run/systemd/system", 0o755)) // systemd runs, but has no unit of mknet
	defer os.RemoveAll("/run/systemd")
	c.enter(t, "PATH=/usr/bin:/bin") // as after su
	c.followAdvice(t, "bin/mknetd serve")
	c.followAdvice(t, "bin/mknetd endpoints")
	netlab.Contains(t, c.enter(t, firstJob), "site a.test")
	netlab.Contains(t, c.enter(t, "bin/mknetd run --strict --allow a.test curl -ksS https://b.test"), "--allow b.test")
}
