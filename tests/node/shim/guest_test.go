package shim

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"testing"
	"time"

	"mknet/shim/session"
	"mknet/spec/api"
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
}

// newGuest adds an endpoint and prepares the first boot.
func newGuest(t *testing.T, n *node.Node, name string) *guest {
	t.Helper()
	dir, err := os.MkdirTemp(n.Dir, "guest-")
	must(t, err)
	g := &guest{n: n, pod: netlab.New(t), dir: dir, sandbox: endpoint.Sandbox{ID: name}}
	g.ep = n.Add(t, name, g.pod, "eth0")
	g.renew(t)
	return g
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (g *guest) token() string { return g.dir + "/token" }
func (g *guest) url() string   { return "unix://" + g.dir + "/agent.sock" }

// renew makes a token and a sandbox generation for the next boot.
func (g *guest) renew(t *testing.T) {
	t.Helper()
	token := session.NewToken()
	must(t, session.ReplaceTokenFile(g.token(), token))
	g.sandbox.Generation = "boot-" + strconv.Itoa(g.boots)
	cmdline := fmt.Sprintf("mknet.sandbox=%s mknet.generation=%s mknet.token=%s\n",
		g.sandbox.ID, g.sandbox.Generation, hex.EncodeToString(token[:]))
	must(t, os.WriteFile(g.dir+"/cmdline", []byte(cmdline), 0o600))
}

// boot starts the child with the current command line, a new network stack and an empty /run.
func (g *guest) boot(t *testing.T, more ...string) {
	t.Helper()
	if g.agent != nil {
		g.agent.Kill()
	}
	g.boots++
	g.Namespace = netlab.New(t)
	args := []string{
		"--net=" + g.Path(), "--", g.n.Programs.Agent, "run", "--listen", g.url(), "--cmdline", g.dir + "/cmdline",
		"--state-dir", fmt.Sprintf("%s/run-%d", g.dir, g.boots), "--resolv-conf", g.dir + "/resolv.conf",
	}
	g.agent = start(t, g.dir+"/agent.log", exec.Command("nsenter", append(args, more...)...))
}

// start starts a program that ends with the test at the latest.
func start(t *testing.T, log string, cmd *exec.Cmd) *process.Process {
	t.Helper()
	p, err := process.Start(log, cmd)
	must(t, err)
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
	netlab.Eventually(t, node.Patience, func() error {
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

// shim is a running mk-shim, with its output in files.
type shim struct {
	*process.Process
	out, log string
}

func (g *guest) startShim(t *testing.T, more ...string) *shim {
	t.Helper()
	out, err := os.CreateTemp(g.dir, "shim-")
	must(t, err)
	defer out.Close()
	cmd := g.shimCommand(more...)
	cmd.Stdout = out
	s := &shim{out: out.Name(), log: out.Name() + ".log"}
	s.Process = start(t, s.log, cmd)
	return s
}

// end waits for the shim, and returns its exit code as a shell shows it, and its messages.
func (s *shim) end(t *testing.T) (code int, said string) {
	t.Helper()
	select {
	case <-s.Done:
	case <-time.After(node.Patience):
		t.Fatal("mk-shim does not end")
	}
	log, err := os.ReadFile(s.log)
	must(t, err)
	if !s.ProcessState.Exited() {
		return 137, string(log)
	}
	return s.ProcessState.ExitCode(), string(log)
}

// event has the fields that a runtime reads.
type event struct {
	State      string      `json:"state"`
	Offline    api.Offline `json:"offline"`
	ExitStatus *int        `json:"exitStatus"`
}

func (e event) String() string {
	if e.Offline.Cause == "" {
		return e.State
	}
	return e.State + "/" + e.Offline.Cause
}

// events returns the complete lines that the shim has printed.
func (s *shim) events(t *testing.T) []event {
	t.Helper()
	out, err := os.ReadFile(s.out)
	must(t, err)
	var all []event
	for line := range bytes.Lines(out[:bytes.LastIndexByte(out, '\n')+1]) {
		var e event
		must(t, json.Unmarshal(line, &e))
		all = append(all, e)
	}
	return all
}

// waitFor waits until the newest event is the given one, and returns it.
func (s *shim) waitFor(t *testing.T, want string) (newest event) {
	t.Helper()
	netlab.Eventually(t, node.Patience, func() error {
		all := s.events(t)
		if len(all) == 0 || all[len(all)-1].String() != want {
			return fmt.Errorf("the events are %v, want %s last", all, want)
		}
		newest = all[len(all)-1]
		return nil
	})
	return newest
}
