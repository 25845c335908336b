// Package agent has the end-to-end tests of mk-agent as a child's first process. Namespaces and
// an empty root play the child; the shim and mknetd are the real programs.
package agent

import (
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"mknet/shim/session"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	suite.Package("integration")
	netlab.Main(m)
}

// child is one boot of a child with its token on the kernel command line.
type child struct {
	*netlab.Namespace
	n           *node.Node
	ep          endpoint.Endpoint
	dir         string // has the agent's socket; the child sees it as /shared, unless the test moves it
	first, shim *process.Process
}

// nameserver is the DNS server of every child.
const nameserver = "nameserver 192.0.2.53"

func newChild(t *testing.T, n *node.Node) *child {
	t.Helper()
	c := &child{Namespace: netlab.New(t), n: n}
	c.Run(t, "ip", "link", "set", "lo", "down")
	var err error
	c.dir, err = os.MkdirTemp(n.Dir, "child-")
	netlab.Must(t, err)
	c.ep = n.AddCall(t, node.Call{
		ContainerID: filepath.Base(c.dir), Netns: netlab.New(t).Path(), IfName: "eth0",
		Config: node.Keys{"dns": node.Keys{"nameservers": []string{"192.0.2.53"}}},
	})
	token := session.NewToken()
	identity := "mknet.sandbox=web mknet.generation=1 mknet.token=" + hex.EncodeToString(token[:])
	netlab.Must(t, errors.Join(
		session.CreateTokenFile(c.dir+"/token", token), session.CreateTokenFile(c.dir+"/token.first", token),
		os.WriteFile(c.dir+"/cmdline", []byte(identity), 0o600), os.Mkdir(c.dir+"/root", 0o755),
	))
	t.Cleanup(func() {
		for _, p := range []*process.Process{c.shim, c.first} {
			if p != nil {
				p.Kill()
			}
		}
		if t.Failed() {
			t.Logf("console:\n%s\nshim:\n%s", c.read("console"), c.read("shim.log"))
		}
	})
	return c
}

// prelude makes a root in memory with only the agent, busybox and /shared, and enters its directory.
// The function cmdline gives the child a /proc with that kernel command line.
var prelude = `
shared=$PWD
mount -n -t tmpfs -o mode=755 root root; cd root
mkdir mknet shared; touch mknet/mk-agent; ` + netlab.CopyBusybox(".") + `
mount -n --bind "$0" mknet/mk-agent; mount -n --bind "$shared" shared
chroot . /bin/busybox --install -s /bin; ln -s mknet/mk-agent init
echo "(none)" > /proc/sys/kernel/hostname
cmdline() {
	echo " $1" >> "$shared/cmdline"
	mkdir -p proc; mount -n -t proc proc proc; mount -n --bind "$shared/cmdline" proc/cmdline
}
start() { exec env -i HOME=/ "$(command -v chroot)" . "$@"; }
`

// run is the start of mk-agent's arguments in a script for boot.
const run = "/mknet/mk-agent run --cmdline /shared/cmdline --listen unix:///shared/sock "

// command returns PID 1 of the child: a shell that runs prelude and script, which must call start.
func (c *child) command(t *testing.T, script string) *exec.Cmd {
	t.Helper()
	cmd := exec.Command("nsenter", "--net="+c.Path(), "sh", "-ec", prelude+script, c.n.Programs.Agent)
	cmd.Dir = c.dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWNS | syscall.CLONE_NEWUTS}
	return cmd
}

func (c *child) boot(t *testing.T, script string) {
	t.Helper()
	c.start(t, c.command(t, script))
}

func (c *child) start(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	var err error
	c.first, err = process.Start(c.dir+"/console", cmd)
	netlab.Must(t, err)
}

// startAgent starts the agent as an ordinary process.
func (c *child) startAgent(t *testing.T, more ...string) {
	t.Helper()
	args := []string{
		"--net=" + c.Path(), c.n.Programs.Agent, "run", "--cmdline", c.dir + "/cmdline", "--listen", "unix://" + c.dir + "/sock",
		"--state-dir", c.dir + "/state", "--resolv-conf", c.dir + "/resolv.conf",
	}
	c.start(t, exec.Command("nsenter", append(args, more...)...))
}

// startShim replaces the running shim.
func (c *child) startShim(t *testing.T, more ...string) {
	t.Helper()
	if c.shim != nil {
		_ = c.shim.Stop() // it may have failed on purpose
	}
	args := []string{
		"run", "--socket", c.n.Socket, "--endpoint", c.ep.Generation.String(), "--sandbox-id", "web",
		"--sandbox-generation", "1", "--agent", "unix://" + c.dir + "/sock", "--token", c.dir + "/token",
	}
	var err error
	c.shim, err = process.Start(c.dir+"/shim.log", exec.Command(c.n.Shim, append(args, more...)...))
	netlab.Must(t, err)
}

// script writes a file that the child sees in /shared.
func (c *child) script(t *testing.T, name, text string) {
	t.Helper()
	netlab.Must(t, os.WriteFile(c.dir+"/"+name, []byte("#!/bin/sh -e\n"+text+"\n"), 0o755))
}

func (c *child) read(name string) string {
	text, _ := os.ReadFile(c.dir + "/" + name) // it may not exist yet
	return string(text)
}

// await waits until the file has text.
func (c *child) await(t *testing.T, name, text string) {
	t.Helper()
	writer := c.shim
	if name == "console" {
		writer = c.first
	}
	netlab.Await(t, writer, node.Patience, func() error {
		if !strings.Contains(c.read(name), text) {
			return fmt.Errorf("%s lacks %q", name, text)
		}
		return nil
	})
}

func (c *child) awaitOnline(t *testing.T) {
	t.Helper()
	netlab.Await(t, c.first, node.Patience, func() error {
		_, err := c.Try("ping", "-c1", "-W1", netlab.InternetAddr)
		return err
	})
}

// wantExit waits for the end of the first process.
func (c *child) wantExit(t *testing.T, want int) {
	t.Helper()
	if !process.Until(node.Patience, c.first.Ended) {
		t.Fatal("the first process still runs")
	}
	if got := c.first.ProcessState.ExitCode(); got != want {
		t.Fatalf("the first process ended with %d, want %d", got, want)
	}
}

// wantReported also demands that the shim has got the status.
func (c *child) wantReported(t *testing.T, want int) {
	t.Helper()
	c.wantExit(t, want)
	c.await(t, "shim.log", fmt.Sprintf("exited: %d", want))
	netlab.Contains(t, c.read("console"), fmt.Sprintf(`msg="command ended" status=%d`, want))
}
