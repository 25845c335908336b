package child

import (
	"fmt"
	"os"
	"os/exec"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/internal/job"
	"mknet/mknetd/internal/child/preset"
	"mknet/mknetd/internal/sandbox"
	"mknet/shim/transport"
)

// firstInherited is the first descriptor after the standard ones.
const firstInherited = 3

// addServers replaces the marks of the servers that the launcher needs, and adds these to its sandbox.
func addServers(t template, cfg LauncherConfig) (template, error) {
	c := cfg.Sandbox
	if c != nil {
		c.VMM = &sandbox.VMM{Devices: map[string]uint64{}}
		var kvm unix.Stat_t
		if unix.Stat(preset.KVM, &kvm) == nil {
			c.VMM.Devices[preset.KVM] = kvm.Rdev
		}
	}
	for _, s := range []struct {
		mark, socket string
		find         func() (sandbox.Server, error)
	}{
		{preset.FilesMark, preset.FilesSocket, preset.FileServer},
		{preset.WritableMark, preset.WritableSocket, func() (sandbox.Server, error) {
			server, err := preset.FileServer()
			server.Inherited = preset.WritableSocket
			return server, err
		}},
		{preset.VsockMark, preset.VsockSocket, preset.VsockServer},
	} {
		if !t.has(s.mark) {
			continue
		}
		if c == nil {
			return t, fmt.Errorf("%s needs --strict, whose sandbox has that server", s.mark)
		}
		server, err := s.find()
		if err != nil {
			return t, err
		}
		c.VMM.Servers = append(c.VMM.Servers, server)
		t = t.with(s.mark, s.socket)
	}
	return t, nil
}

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
	if l.agent.sandboxed {
		c.VMM.Door = preset.KnockSocket
	}
	l.sandboxed, err = sandbox.StartVMM(c, l.console.file, files, func(cmd *exec.Cmd) (err error) {
		l.process, err = l.reaper.start(cmd)
		return err
	})
	if err != nil {
		return err
	}
	l.job.Env = job.Texts(l.sandboxed.Env)
	if l.agent.sandboxed {
		l.agent.listens = l.sandboxed.Knocked
		l.agent.handle, err = os.OpenFile(l.sandboxed.Root+preset.AgentSocket, unix.O_PATH|unix.O_NOFOLLOW, 0)
	}
	return err
}
