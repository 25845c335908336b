package child

import (
	"os"
	"regexp"
	"syscall"
	"testing"

	"mknet/tests/lab/kerf"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
)

func TestKerf(t *testing.T) {
	h := newKerfHost(t, node.New(t), kerf.Since(t, kerf.MK5))

	t.Run("each job has a boot of its own", func(t *testing.T) {
		const script = "busybox cat /proc/sys/kernel/random/boot_id; exit 4"
		first := h.create(t).job(script)
		first.ends(4)
		second := first.next().job(script)
		second.ends(4)
		if id := first.read("stdout"); id == second.read("stdout") {
			t.Errorf("both boots have the ID %q", id)
		}
		second.left("ready", "load", "start", "unload", "load", "start", "unload")
	})
	t.Run("the user's command line and SIGKILL", func(t *testing.T) {
		r := h.create(t).idle("-c", "quiet -- busybox sleep 600").online()
		want := `^mk-agent.multikernel=1 rdinit=/mknet/mk-agent sysctl.kernel.printk=4 console=` + h.Release.Console() +
			` mknet.sandbox=web\d mknet.generation=\w+ mknet.token=[0-9a-f]{64} ` +
			`mknet.listen=vsock://any:1022\?transport=multikernel quiet -- busybox sleep 600$`
		if cmdline := r.instance.Cmdline(); !regexp.MustCompile(want).MatchString(cmdline) {
			t.Errorf("the command line is %q", cmdline)
		}
		parent := supervisor(t, r.vm)
		netlab.Must(t, syscall.Kill(-r.Cmd.Process.Pid, syscall.SIGKILL))
		awaitEnd(t, "the supervisor", parent)
		r.left("ready", "load", "start", "kill --force", "unload")
	})
	t.Run("a paused shim, a killed shim and a crash", func(t *testing.T) {
		r := h.create(t).idle().online()
		for _, signal := range []syscall.Signal{syscall.SIGCONT, syscall.SIGKILL} {
			netlab.Must(t, process.Pause(r.instance.ShimPID()))
			netlab.Must(t, syscall.Kill(r.instance.ShimPID(), signal))
			r.online()
		}
		r.instance.Halt()
		r.ends(122, "gets a new mk-shim", "the instance has halted")
		r.left("ready", "load", "start", "unload")
	})
	t.Run("a reboot halts", func(t *testing.T) {
		r := h.create(t).load([]string{"--user", "root", "--exec", "busybox reboot -nf"}, nil)
		r.ends(122, "the instance has halted")
		r.left("ready", "load", "start", "unload")
	})
	t.Run("a failed instance is no success", func(t *testing.T) {
		r := h.create(t).idle().online()
		r.instance.SetStatus("failed")
		r.instance.Halt()
		r.ends(125, "the instance "+r.name+` is "failed"`)
	})
	t.Run("an instance that is starting has not halted", func(t *testing.T) {
		r := h.create(t).idle().online()
		r.instance.SetStatus("starting")
		r.Signal(syscall.SIGTERM)
		awaitEnd(t, "the shim", r.instance.ShimPID())
		r.instance.SetStatus("active")
		r.ends(143)
		r.left("ready", "load", "start", "kill --force", "unload")
	})
	t.Run("start fails", func(t *testing.T) {
		r := h.create(t)
		r.instance.Fail("start", syscall.EINVAL)
		r.idle().ends(125, "[Errno 22]", "kerf start has ended with status 1")
		r.left("ready", "load", "unload")
	})
	t.Run("load fails", func(t *testing.T) {
		r := h.create(t).idle("--kernel=/no/such")
		r.ends(125, "'/no/such' does not exist")
		r.left("ready")
		r.lacks("mknet.token")
	})
}

func TestKerfIsChecked(t *testing.T) {
	h := newKerfHost(t, node.New(t), kerf.Since(t, kerf.MK5))

	t.Run("bad input", func(t *testing.T) {
		r := h.create(t)
		r.with("--").ends(125, "give the arguments of kerf load")
		r.next().with("--", "kerf", "load").ends(125, "only the options of kerf load")
		r.next().idle("-c", "quiet -- {cmdline}").ends(125, "stands behind --")
		r.left("ready")
		other := r.next()
		other.name = "other"
		other.idle().ends(125, "kerf create other")
		for status, verb := range map[string]string{"active": "kill", "starting": "kill", "loaded": "unload"} {
			r.instance.SetStatus(status)
			r.next().idle().ends(125, "kerf "+verb+" "+r.name)
			r.left(status)
		}
	})
	t.Run("-v hides the token, and no NIC gives no warning", func(t *testing.T) {
		r := h.create(t).job("exit 4", "-v")
		r.ends(4, "Command line: ", "mknet.token=HIDDEN ")
		r.lacks("second network")
	})
	t.Run("a PCI device", func(t *testing.T) {
		r := h.create(t)
		tree := "/sys/fs/multikernel/instances/" + r.name + "/device_tree"
		netlab.Must(t, os.WriteFile(tree, []byte("\xd0\x0d\xfe\xedreg\x00vendor-id\x00device-id\x00"), 0o400))
		r.job("exit 4").ends(125, "PCI device", "--share-network")
		r.left("ready")
	})
}

// Root in such a child controls the host.
func TestKerfChildIsRootOnlyOnRequest(t *testing.T) {
	h := newKerfHost(t, node.New(t), kerf.Since(t, kerf.MK5))
	const command = "busybox grep -e Uid -e NoNewPrivs /proc/self/status"
	for _, c := range []struct {
		flags     []string
		uid, flag string
	}{
		{nil, "65534", "1"},
		{[]string{"--user", "1000"}, "1000", "1"},
		{[]string{"--user", "root"}, "0", "0"},
	} {
		job := h.create(t).load(append([]string{"--exec", command}, c.flags...), nil)
		own := h.create(t).load(c.flags, []string{"-c", "quiet -- " + command})
		for _, r := range []*kerfRun{job, own} {
			r.ends(0)
			netlab.Contains(t, r.read("stdout"), "Uid:\t"+c.uid+"\t", "NoNewPrivs:\t"+c.flag)
		}
	}
}
