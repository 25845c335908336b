// Package multikernel runs the built mk-shim and mk-agent on a model of the vsock transport
// of Multikernel Linux, with a real mknetd, real TUNs and real TCP. With MKNET_PROGRAMS you
// can run the programs of another build.
package multikernel

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/model"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	suite.Package("integration")
	netlab.Main(m)
}

const agentPort = 1022

// lab is a node on a modelled machine.
type lab struct {
	*node.Node
	version model.Version
	machine *model.Machine
	host    *model.Kernel
}

// onVersions runs f on the two releases whose sockets differ most, and on more.
func onVersions(t *testing.T, n *node.Node, f func(*testing.T, *lab), more ...model.Version) {
	on(t, n, f, append([]model.Version{model.MK2, model.MK4}, more...)...)
}

func on(t *testing.T, n *node.Node, f func(*testing.T, *lab), versions ...model.Version) {
	for _, v := range versions {
		n.Run(t, v.Name, func(t *testing.T) {
			m := model.New(t, v)
			f(t, &lab{n, v, m, m.Boot(0)})
		})
	}
}

// child is an instance. A network namespace plays its network stack.
type child struct {
	*model.Kernel
	t   *testing.T
	lab *lab
	cid uint32
	ns  *netlab.Namespace
	ep  endpoint.Endpoint

	dir         string // of this boot
	agent, shim *process.Process
	jobSocket   *os.File // for each shim; may be nil
}

// add makes a child in which nothing runs yet.
func (l *lab) add(t *testing.T, cid uint32) *child {
	t.Helper()
	c := &child{Kernel: l.machine.Boot(cid), t: t, lab: l, cid: cid, ns: netlab.New(t)}
	c.ep = l.Add(t, fmt.Sprint("c", cid), netlab.New(t), "eth0")
	c.newIdentity()
	return c
}

// boot makes a child and waits for its network.
func (l *lab) boot(t *testing.T, cid uint32, shimFlags ...string) *child {
	t.Helper()
	c := l.add(t, cid)
	c.startAgent()
	c.startShim(shimFlags...)
	c.online()
	return c
}

// newIdentity writes token and kernel command line for one boot.
func (c *child) newIdentity() {
	c.dir = c.t.TempDir()
	token := fmt.Sprintf("%x", sha256.Sum256([]byte(c.dir)))
	cmdline := fmt.Sprintf("mknet.sandbox=%s mknet.generation=%s mknet.token=%s mknet.listen=vsock://any:%d?transport=multikernel",
		c.ep.ContainerID, filepath.Base(c.dir), token, agentPort)
	netlab.Must(c.t, os.WriteFile(c.dir+"/token", []byte(token), 0o400))
	netlab.Must(c.t, os.WriteFile(c.dir+"/cmdline", []byte(cmdline), 0o400))
}

func (c *child) launchAgent(flags ...string) {
	c.agent = c.start(c.Kernel, "agent", append([]string{
		"nsenter", "--net=" + c.ns.Path(), "--", c.lab.Agent, "run", "--cmdline", c.dir + "/cmdline", "--state-dir", c.dir + "/state", "--resolv-conf", "none",
	}, flags...))
}

// startAgent returns when the agent listens.
func (c *child) startAgent(flags ...string) {
	c.t.Helper()
	wait(c.t, "the last agent's listener is closed", func() bool { return !c.Listens(agentPort) })
	c.launchAgent(flags...)
	wait(c.t, "the agent listens", func() bool { return c.Listens(agentPort) || c.agent.Ended() })
}

func (c *child) startShim(flags ...string) {
	c.shim = c.start(c.lab.host, "shim", append([]string{
		c.lab.Shim, "run", "--socket", c.lab.Socket, "--endpoint", c.ep.Generation.String(), "--token", c.dir + "/token",
		"--sandbox-id", c.ep.ContainerID, "--sandbox-generation", filepath.Base(c.dir), "--log-level", "debug",
		"--agent", fmt.Sprintf("vsock://%d:%d?transport=multikernel", c.cid, agentPort),
	}, flags...))
}

func (c *child) start(k *model.Kernel, name string, line []string) *process.Process {
	log := c.dir + "/" + name + ".log"
	cmd := exec.Command(line[0], line[1:]...)
	if name == "shim" && c.jobSocket != nil {
		cmd.ExtraFiles = []*os.File{c.jobSocket}
		cmd.Env = append(os.Environ(), "MKNET_JOB_FD=3")
	}
	p, err := k.Start(log, cmd)
	netlab.Must(c.t, err)
	c.t.Cleanup(func() {
		p.Kill()
		if text, err := os.ReadFile(log); err == nil && c.t.Failed() {
			c.t.Logf("%s of child %d:\n%s", name, c.cid, text[max(0, len(text)-3000):])
			os.Remove(log) // earlier processes have the same log
		}
	})
	return p
}

// logs waits for words in the log of "shim" or "agent".
func (c *child) logs(name, words string) {
	c.t.Helper()
	wait(c.t, fmt.Sprintf("the %s logs %q", name, words), func() bool {
		text, _ := os.ReadFile(c.dir + "/" + name + ".log")
		return strings.Contains(string(text), words)
	})
}

// online waits until the child reaches its gateway. Shim and agent must not end meanwhile.
func (c *child) online() {
	c.t.Helper()
	wait(c.t, "the child has a network", func() bool {
		if c.shim.Ended() || c.agent.Ended() {
			c.t.Fatalf("the shim has ended: %t; the agent has ended: %t", c.shim.Ended(), c.agent.Ended())
		}
		_, err := c.ns.Try("ping", "-c1", "-W0.5", c.ep.Gateway.String())
		return err == nil
	})
}

// shimEnds waits for the shim's exit code and last words.
func (c *child) shimEnds(code int, words string) {
	c.t.Helper()
	wait(c.t, "the shim ends", c.shim.Ended)
	if got := c.shim.ProcessState.ExitCode(); got != code {
		c.t.Fatalf("the shim ended with code %d, want %d", got, code)
	}
	c.logs("shim", words)
}

func (c *child) counters() api.Counters {
	c.t.Helper()
	var shims [1]struct{ Counters api.Counters }
	netlab.Must(c.t, json.Unmarshal([]byte(netlab.Run(c.t, c.lab.Shim, "stats", "-o", "json", "--endpoint", c.ep.Generation.String())), &shims))
	return shims[0].Counters
}

// once applies change to the first message for k that matches. The result reports whether
// that has happened.
func once(k *model.Kernel, match func(model.Message) bool, change func(model.Message) []model.Message) (happened func() bool) {
	var done atomic.Bool
	k.Tamper(func(m model.Message) []model.Message {
		if match(m) && !done.Swap(true) {
			return change(m)
		}
		return []model.Message{m}
	})
	return done.Load
}

func lose(model.Message) []model.Message     { return nil }
func repeat(m model.Message) []model.Message { return []model.Message{m, m} }

// replace puts other bytes behind the first header, so that only a seal can notice them.
func replace(m model.Message) []model.Message {
	m.Bytes = slices.Clone(m.Bytes)
	clear(m.Bytes[len(m.Bytes)/2:][:8])
	return []model.Message{m}
}

// ofLargeFrame matches a full message.
func ofLargeFrame(m model.Message) bool { return len(m.Bytes) >= 4000 }

func wait(t *testing.T, event string, happened func() bool) {
	t.Helper()
	// Some conditions start a program, so do not ask often.
	for end := time.Now().Add(node.Patience); !happened(); time.Sleep(30 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("not within %s: %s", node.Patience, event)
		}
	}
}
