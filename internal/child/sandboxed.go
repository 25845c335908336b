package child

import (
	"fmt"
	"os"
	"os/exec"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/internal/child/preset"
	"mknet/internal/job"
	"mknet/internal/sandbox"
	"mknet/shim/transport"
)

// firstInherited is the first descriptor after the standard ones.
const firstInherited = 3

// sandboxedAgent is behind the socket of the sandbox's vsock server. That has no path on the host, so the shim
// inherits a descriptor for it.
func sandboxedAgent() (Agent, error) {
	a, err := ParseAgent(fmt.Sprintf("hvsock:///proc/self/fd/%d:%d", shimAgentFD, transport.DefaultPort))
	a.sandboxed = true
	return a, err
}

// startSandboxed starts the launcher and its servers as the user, with the files of `mknetd run --strict`.
func (l *Launcher) startSandboxed(args []string, files []*os.File) (err error) {
	c := *l.sandbox
	c.Args = args
	if !strings.Contains(args[0], "/") { // the user's PATH may lack it
		c.Args[0], _ = exec.LookPath(args[0]) // NewLauncher has found it
	}
	// The child's kernel does not know which paths the host serves read-only, so its access(2) judges by the mode.
	// Without the variable, SQLite would therefore choose /var/tmp.
	if c.Env.Get("TMPDIR") == "" {
		c.Env = c.Env.With("TMPDIR", "/tmp")
	}
	if l.agent.sandboxed {
		c.VMM.Door = preset.KnockSocket
	}
	l.sandboxed, err = sandbox.StartVMM(c, l.console.file, files, l.shutdown, func(cmd *exec.Cmd) (err error) {
		l.process, err = l.reaper.start(cmd)
		return err
	})
	if err != nil {
		return err
	}
	l.job.Env = job.Texts(l.sandboxed.Env)
	if l.job.Files != nil {
		l.job.Files.Writable = job.Texts(l.sandboxed.Shared)
	}
	if l.agent.sandboxed {
		l.agent.listens = l.sandboxed.Knocked
		l.agent.handle, err = os.OpenFile(l.sandboxed.Root+preset.AgentSocket, unix.O_PATH|unix.O_NOFOLLOW, 0)
	}
	return err
}
