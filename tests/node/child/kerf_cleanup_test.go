package child

import (
	"slices"
	"syscall"
	"testing"

	"mknet/tests/lab/kerf"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
)

func TestKerfCleanup(t *testing.T) {
	h := newKerfHost(t, node.New(t), kerf.Since(t, kerf.MK5))

	t.Run("unload fails", func(t *testing.T) {
		r := h.create(t)
		r.instance.Fail("unload", syscall.EIO)
		r.job("exit 0").ends(0, "warning: the cleanup of child "+r.name, "kerf unload has ended with status 1")
		r.next().idle().ends(125, "the kernel that an earlier run has left")
		r.instance.Fail("unload", nil)
		r.next().job("exit 7").ends(7)
		r.leftAfterJobs(2)
	})
	t.Run("kill fails", func(t *testing.T) {
		r := h.create(t)
		r.instance.Fail("kill", syscall.ETIMEDOUT)
		r.instance.Fail("kill --force", syscall.ETIMEDOUT)
		r.idle().online().interrupt()
		r.ends(130, "does not stop")
		r.left("active", "load", "start")
		r.instance.Fail("kill", nil)
		r.next().job("exit 7").ends(7)
		if calls := r.instance.Calls(); !slices.Equal(calls[:5], []string{"load", "start", "kill", "unload", "load"}) {
			t.Errorf("kerf has done %q, want a plain kill after the forced one has failed", calls)
		}
		r.leftNothing()
	})
	t.Run("the user starts and replaces a leftover", func(t *testing.T) {
		r := h.create(t)
		r.instance.Fail("unload", syscall.EIO)
		r.instance.DieWith(panicWords)
		r.job("exit 0").ends(125, "warning: the cleanup", panicWords)
		r.instance.Fail("unload", nil)
		r.instance.DieWith("")
		h.shell(t, "kerf start "+r.name)
		r.next().idle().ends(125, "runs already")
		r.instance.Halt()
		h.shell(t, "kerf unload "+r.name+"; "+userLoads+r.name+userIdentity)
		r.next().idle().ends(125, "has a kernel already")
		r.left("loaded", "load", "start", "start", "unload", "load")
	})
	t.Run("the user replaces the kernel during the run", func(t *testing.T) {
		r := h.create(t).idle().online()
		parent := supervisor(t, r.vm)
		netlab.Must(t, process.Pause(parent))
		r.instance.Halt()
		h.shell(t, "kerf unload "+r.name+"; "+userLoads+r.name+userIdentity)
		netlab.Must(t, syscall.Kill(parent, syscall.SIGCONT))
		r.ends(122)
		r.left("loaded", "load", "start", "unload", "load")
	})
	t.Run("Ctrl-C during a load that succeeds", func(t *testing.T) {
		r := h.create(t)
		pause := r.loading()
		r.Signal(syscall.SIGINT)
		until(t, "kerf gets a signal", h.KerfWasSignalled)
		pause.Resume()
		r.ends(130)
		r.left("ready", "load", "unload")
	})
}
