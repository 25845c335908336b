package child

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"mknet/tests/lab/kerf"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
)

const panicWords = "Kernel panic - not syncing: No working init found."

func TestKerfConsole(t *testing.T) {
	h := newKerfHost(t, node.New(t), kerf.Since(t, kerf.MK5))

	t.Run("a failed boot", func(t *testing.T) {
		r := h.create(t)
		r.instance.DieWith("\x1b[2J" + panicWords)
		r.job("exit 0").ends(125, "never online", "mknet.token=HIDDEN ", panicWords)
		r.lacks("\x1b")
	})
	t.Run("a boot that takes too long", func(t *testing.T) {
		r := h.create(t).load([]string{"--boot-timeout=1ns", "--exec=true"}, nil)
		r.ends(125, "--boot-timeout", "Kernel command line")
		r.lacks()
	})
	t.Run("a job's output has no console", func(t *testing.T) {
		r := h.create(t).job("echo hello")
		r.ends(0)
		r.lacks("Kernel command line")
		if got := r.read("stdout"); got != "hello\n" {
			t.Errorf("the output is %q", got)
		}
	})
	t.Run("a report on standard output stays JSON", func(t *testing.T) {
		r := h.create(t).load([]string{"--report", "/dev/stdout"}, []string{"-c", `-- sh -c "echo answer $((6*7))"`})
		r.ends(0, "answer 42")
		if got := r.read("stdout"); !json.Valid([]byte(got)) {
			t.Errorf("the output is %q", got)
		}
	})
	t.Run("a short command, and kerf console beside another child", func(t *testing.T) {
		r := h.create(t).idle().online()
		short := h.create(t).idle("-c", `-- sh -c "echo answer $((6*7)); exit 4"`)
		short.ends(4, "is online")
		short.await("stdout", "answer 42", 1)
		short.lacks()

		attach := fmt.Sprintf("exec 3<>/dev/mktty; echo %d >&3; echo attached; exec cat <&3", r.instance.ID)
		user, err := process.Start(r.dir+"/user", h.Shell(attach))
		netlab.Must(t, err)
		defer user.Kill()
		r.await("user", "attached", 1)
		fmt.Fprint(r.instance.Console(), "for the user")
		r.await("user", "for the user", 1)
		user.Kill()
		until(t, "the console returns to child run", func() bool { // FUSE reports a close only later
			fmt.Fprint(r.instance.Console(), "login: ")
			return strings.Contains(r.read("stdout"), "login: ")
		})
		r.interrupt()
		r.lacks("answer", "for the user")
	})
	t.Run("the user's own console", func(t *testing.T) {
		r := h.create(t)
		r.instance.DieWith(panicWords)
		r.job("exit 0", "--console=ttyS0").ends(125, "only if it is kerf's default console")
		if cmdline := r.instance.Cmdline(); strings.Contains(cmdline, h.Release.Console()) {
			t.Errorf("the command line is %q", cmdline)
		}
	})
	t.Run("a host without the device", func(t *testing.T) {
		h.RemoveMktty()
		r := h.create(t).idle("-c", "-- busybox true")
		r.ends(0, "warning: the child's console is not shown")
		r.instance.DieWith(panicWords)
		r.next().job("exit 0").ends(125, "never online", "open /dev/mktty")
	})
}
