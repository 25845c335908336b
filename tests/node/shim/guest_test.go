package shim

import (
	"encoding/hex"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"testing"

	"mknet/shim/session"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
)

// guest is a child with its token on the kernel command line. A network namespace plays it.
type guest struct {
	*netlab.Namespace
	n       *node.Node
	pod     *netlab.Namespace
	ep      endpoint.Endpoint
	sandbox endpoint.Sandbox
	dir     string
	boots   int
	agent   *process.Process

	launchShim launcher
}

// newGuest adds an endpoint and prepares the first boot.
func newGuest(t *testing.T, n *node.Node, name string) *guest {
	t.Helper()
	dir, err := os.MkdirTemp(n.Dir, "guest-")
	netlab.Must(t, err)
	g := &guest{n: n, pod: netlab.New(t), dir: dir, sandbox: endpoint.Sandbox{ID: name}, launchShim: process.Start}
	g.ep = n.Add(t, name, g.pod, "eth0")
	g.renew(t)
	return g
}

func (g *guest) token() string { return g.dir + "/token" }
func (g *guest) url() string   { return "unix://" + g.dir + "/agent.sock" }

// renew makes a token and a sandbox generation for the next boot.
func (g *guest) renew(t *testing.T) {
	t.Helper()
	token := session.NewToken()
	netlab.Must(t, session.ReplaceTokenFile(g.token(), token))
	g.sandbox.Generation = "boot-" + strconv.Itoa(g.boots)
	cmdline := fmt.Sprintf("mknet.sandbox=%s mknet.generation=%s mknet.token=%s\n",
		g.sandbox.ID, g.sandbox.Generation, hex.EncodeToString(token[:]))
	netlab.Must(t, os.WriteFile(g.dir+"/cmdline", []byte(cmdline), 0o600))
}

// boot starts the child with the current command line, a new network stack and an empty /run.
func (g *guest) boot(t *testing.T, more ...string) {
	t.Helper()
	g.powerOn(t)
	g.startAgent(t, more...)
}

func (g *guest) powerOn(t *testing.T) {
	t.Helper()
	if g.agent != nil {
		g.agent.Kill()
	}
	g.boots++
	g.Namespace = netlab.New(t)
}

func (g *guest) startAgent(t *testing.T, more ...string) {
	t.Helper()
	args := []string{
		"--net=" + g.Path(), "--", g.n.Programs.Agent, "run", "--listen", g.url(), "--cmdline", g.dir + "/cmdline",
		"--state-dir", fmt.Sprintf("%s/run-%d", g.dir, g.boots), "--resolv-conf", g.dir + "/resolv.conf",
	}
	g.agent = start(t, g.dir+"/agent.log", exec.Command("nsenter", append(args, more...)...))
}

// start starts a program that ends with the test at the latest.
func start(t *testing.T, log string, cmd *exec.Cmd) *process.Process {
	t.Helper()
	return startWith(t, process.Start, log, cmd)
}

// launcher is process.Start, or Start of a modelled kernel.
type launcher func(log string, cmd *exec.Cmd) (*process.Process, error)

func startWith(t *testing.T, launch launcher, log string, cmd *exec.Cmd) *process.Process {
	t.Helper()
	p, err := launch(log, cmd)
	netlab.Must(t, err)
	t.Cleanup(func() {
		_ = p.Stop() // most of them fail on purpose
		if t.Failed() {
			said, _ := os.ReadFile(log)
			t.Logf("%s:\n%s", log, said)
		}
	})
	return p
}

// waitOnline waits until the child reaches the internet.
func (g *guest) waitOnline(t *testing.T) {
	t.Helper()
	netlab.Await(t, g.agent, node.Patience, func() error {
		_, err := g.Try("ping", "-c1", "-W1", netlab.InternetAddr)
		return err
	})
}

// shimCommand returns mk-shim for this boot. A repeated flag replaces the earlier one.
func (g *guest) shimCommand(more ...string) *exec.Cmd {
	args := []string{
		"run", "--events", "--socket", g.n.Socket, "--endpoint", g.ep.Generation.String(), "--agent", g.url(),
		"--sandbox-id", g.sandbox.ID, "--sandbox-generation", g.sandbox.Generation, "--token", g.token(),
	}
	return exec.Command(g.n.Shim, append(args, more...)...)
}
