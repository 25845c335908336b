package child

import (
	"fmt"
	"os"
	"syscall"
	"testing"

	"mknet/tests/lab/kerf"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
)

const waitsForItsTurn = "waits for the kerf load of another child"

// userLoads is the user's own load. The name of the instance follows.
const userLoads = "kerf load --kernel=vmlinuz --initrd=any.cpio "

// userIdentity lets the agent of such a kernel run, as under another runtime.
var userIdentity = fmt.Sprintf(" -c 'mknet.sandbox=own mknet.generation=own mknet.token=%064d "+
	"mknet.listen=vsock://any?transport=multikernel'", 1)

// heldJob starts a job that exits with status after endJob.
func (r *kerfRun) heldJob(status int) *kerfRun {
	return r.job(fmt.Sprint("busybox mkfifo /tmp/end; echo runs; read line </tmp/end; exit ", status))
}

func (r *kerfRun) endJob() {
	r.t.Helper()
	r.await("stdout", "runs", 1)
	netlab.Must(r.t, os.WriteFile(fmt.Sprintf("/proc/%d/root/tmp/end", r.instance.PID()), []byte("\n"), 0))
}

// loading starts a job, and holds its load inside the kernel.
func (r *kerfRun) loading() *kerf.Pause {
	pause := r.instance.Pause("load")
	r.job("exit 3")
	until(r.t, "the load begins", pause.Reached)
	return pause
}

// userLoading holds the user's own load inside the kernel until finish.
func (r *kerfRun) userLoading() (finish func()) {
	pause := r.instance.Pause("load")
	load, err := process.Start("", r.host.Shell(userLoads+r.name))
	netlab.Must(r.t, err)
	until(r.t, "the user's load begins", pause.Reached)
	return func() {
		pause.Resume()
		netlab.Must(r.t, load.Wait())
	}
}

func (r *kerfRun) awaitRefusal() {
	r.t.Helper()
	until(r.t, "kerf finds the kernel busy", func() bool { return r.instance.Refusals() > 0 })
}

func TestKerfChildrenTogether(t *testing.T) {
	h := newKerfHost(t, node.New(t), kerf.Since(t, kerf.MK5))

	t.Run("eight start and end at once", func(t *testing.T) {
		var runs []*kerfRun
		for status := range 8 {
			runs = append(runs, h.create(t).heldJob(status))
		}
		for _, r := range runs {
			r.await("stdout", "runs", 1)
		}
		for _, r := range runs {
			r.endJob()
		}
		for status, r := range runs {
			r.ends(status)
			r.lacks("Error", "cleanup")
			r.leftAfterJobs(1)
		}
	})
	t.Run("the user's kerf has the kernel's lock", func(t *testing.T) {
		ending := h.create(t).heldJob(0)
		ending.await("stdout", "runs", 1)
		finish := h.create(t).userLoading()
		ending.endJob()
		interrupted := h.create(t).idle()
		interrupted.awaitRefusal()
		interrupted.interrupt()
		interrupted.left("ready")
		starting := h.create(t).job("exit 0")
		starting.awaitRefusal()
		ending.awaitRefusal()
		finish()
		for _, r := range []*kerfRun{starting, ending} {
			r.ends(0)
			r.lacks("Error", "already")
			r.leftAfterJobs(1)
		}
	})
	t.Run("the user loads the same instance first", func(t *testing.T) {
		r := h.create(t)
		finish := r.userLoading()
		r.idle().awaitRefusal()
		finish()
		r.ends(125, "has a kernel already")
		r.lacks("the kernel was busy")
		r.left("loaded", "load")
	})
	t.Run("the user's kerf has the kernel's lock beside a leftover", func(t *testing.T) {
		r := h.create(t)
		r.instance.Fail("unload", syscall.EIO)
		r.job("exit 0").ends(0, "warning: the cleanup")
		r.instance.Fail("unload", nil)
		finish := h.create(t).userLoading()
		next := r.next().job("exit 7")
		next.awaitRefusal() // since mk6, already kerf show needs the lock
		finish()
		next.ends(7)
		next.leftAfterJobs(2)
	})
	t.Run("Ctrl-C in the queue, and a second run on the instance", func(t *testing.T) {
		holder := h.create(t)
		pause := holder.loading()
		holder.next().idle().ends(125, "is taken")
		// That timeout would end the run at once if it counted in the queue.
		queued := h.create(t).load([]string{"--boot-timeout=1ns"}, nil)
		queued.await("stderr", waitsForItsTurn, 1)
		queued.interrupt()
		queued.left("ready")
		pause.Resume()
		holder.ends(3)
		holder.leftAfterJobs(1)
	})
	t.Run("the holder is killed", func(t *testing.T) {
		holder := h.create(t)
		pause := holder.loading()
		queued := h.create(t).job("exit 4")
		queued.await("stderr", waitsForItsTurn, 1)
		netlab.Must(t, syscall.Kill(supervisor(t, holder.vm), syscall.SIGKILL))
		queued.awaitRefusal()
		pause.Resume()
		queued.ends(4)
		holder.ends(125, "was killed")
		holder.next().job("exit 5").ends(5)
	})
	t.Run("other users cannot open the locks", func(t *testing.T) {
		h.create(t).idle("--kernel=/no/such").ends(125)
		if got := netlab.Output(t, "stat", "-c", "%u %a", kerf.ClaimsDir); got != "0 700" {
			t.Errorf("owner and mode are %s", got)
		}
	})
}
