package child

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// newInstance prepares a host on which `kerf create web` has made the instance 5.
func newInstance(t *testing.T, n *node.Node, env ...string) *vm {
	v := newVM(t, n, "web")
	netlab.Shell(t, `cd "$0"
		mkdir -p bin sysfs/multikernel/instances/web
		echo 5 >sysfs/multikernel/instances/web/id
		echo ready >sysfs/multikernel/instances/web/status
		touch bin/mknetd
		ln -s "$1" bin/kerf
		ln -s "$2" bin/mk-shim`, v.dir, script(t, "kerf.sh"), script(t, "mk-shim.sh"))
	v.env = append(v.env, "PATH="+v.dir+"/bin:"+os.Getenv("PATH"), "SHIM="+n.Shim, "START=start")
	v.env = append(v.env, env...)
	return v
}

const statusFile = "sysfs/multikernel/instances/web/status"

// kerf starts `child run --kerf` with these options of kerf load.
func (v *vm) kerf(load ...string) *vm {
	return v.onMultikernel(`mknetd "$@"`, append(v.arguments("--kerf", "--"), load...)...)
}

// onMultikernel runs a line with the instance's /sys/fs, and a mknetd beside the stand-in for mk-shim.
// It hides the machine's own vsock, so that child run does not ask for its listeners.
func (v *vm) onMultikernel(line string, args ...string) *vm {
	const enter = `mount -n --bind "$VM/sysfs" /sys/fs && mount -n -t tmpfs none /sys/class/misc &&
		mount -n --bind "$0" "$VM/bin/mknetd" && exec `
	args = append([]string{"--mount", "sh", "-c", enter + line, v.node.Daemon}, args...)
	return v.startCommand(exec.Command("unshare", args...))
}

func (v *vm) wantKerf(calls ...string) {
	v.t.Helper()
	if got, want := strings.TrimSpace(v.read("kerf.log")), strings.Join(calls, "\n"); got != want {
		v.t.Errorf("kerf has done:\n%s\nwant:\n%s", got, want)
	}
	if status := v.read(statusFile); status != "ready\n" {
		v.t.Errorf("the instance is %s", status)
	}
	if left := v.node.List(v.t); len(left) > 0 {
		v.t.Errorf("%d endpoints are left", len(left))
	}
}

func TestKerf(t *testing.T) {
	n := node.New(t)
	kernel := "--kernel=" + netlab.WriteFile(t, "vmlinuz")

	t.Run("the manual's commands", func(t *testing.T) {
		page, err := os.ReadFile("../../../docs/multikernel.md")
		netlab.Must(t, err)
		lines := regexp.MustCompile(`(?m)^mknetd child run (.* --kerf .*)$`).FindAllStringSubmatch(string(page), -1)
		loads := []string{"load --initrd=child.cpio", "load --initrd=child.cpio --image=nginx:latest"}
		if len(lines) != len(loads) {
			t.Fatalf("the page has %d commands, want %d", len(lines), len(loads))
		}
		for i, line := range lines {
			v := newInstance(t, n)
			netlab.Shell(t, `touch "$0/vmlinuz-$(uname -r)"`, v.dir)
			v.onMultikernel("mknetd child run --config " + n.Config + " " + strings.ReplaceAll(line[1], "/boot", v.dir))
			v.awaitPing(v.awaitOnline())
			netlab.Must(t, syscall.Kill(-v.Cmd.Process.Pid, syscall.SIGINT))
			v.ends(130)
			v.wantKerf(loads[i], "start", "kill", "unload")
		}
	})
	t.Run("a command ends", func(t *testing.T) {
		v := newInstance(t, n, "ENTRYPOINT=exit 4").kerf(kernel, "--initrd=child.cpio")
		v.ends(4, "is online")
		v.wantKerf("load --initrd=child.cpio", "start", "unload")
	})
	t.Run("an image, the user's command line and SIGKILL", func(t *testing.T) {
		v := newInstance(t, n).kerf(kernel, "--initrd", "child.cpio", "--image=nginx:latest", "-c", "quiet -- one")
		v.awaitPing(v.awaitOnline())
		want := `^mknet.sandbox=web mknet.generation=\w+ mknet.token=[0-9a-f]{64} ` +
			`mknet.listen=vsock://any:1022\?transport=multikernel quiet -- one\n$`
		if cmdline := v.read("loaded"); !regexp.MustCompile(want).MatchString(cmdline) {
			t.Errorf("the command line is %q", cmdline)
		}
		parent := supervisor(t, v)
		netlab.Must(t, syscall.Kill(-v.Cmd.Process.Pid, syscall.SIGKILL))
		awaitEnd(t, "the supervisor", parent)
		v.wantKerf("load --initrd=child.cpio --image=nginx:latest", "start", "kill", "unload")
	})
	t.Run("kerf 0.3, a child that does not halt, and Ctrl-C", func(t *testing.T) {
		v := newInstance(t, n, "START=exec", "BROKEN=kill").kerf(kernel)
		v.awaitOnline()
		netlab.Must(t, syscall.Kill(-v.Cmd.Process.Pid, syscall.SIGINT))
		v.ends(130)
		v.wantKerf("load", "exec", "kill --force", "unload")
	})
	t.Run("the child halts", func(t *testing.T) {
		v := newInstance(t, n).kerf(kernel)
		v.awaitOnline()
		netlab.Must(t, syscall.Kill(v.pid("agent.pid"), syscall.SIGKILL))
		v.ends(122, "the instance has halted")
		v.wantKerf("load", "start", "unload")
	})
	t.Run("start fails", func(t *testing.T) {
		v := newInstance(t, n, "BROKEN=start").kerf(kernel)
		v.ends(125, "kerf start has ended with status 2")
		v.wantKerf("load", "unload")
	})
	t.Run("load fails", func(t *testing.T) {
		v := newInstance(t, n).kerf("--kernel=/no/such")
		v.ends(125, "the kernel does not exist")
		v.wantKerf()
		if strings.Contains(v.read("stderr"), "mknet.token") {
			t.Error("the message has the token")
		}
	})
	t.Run("bad input", func(t *testing.T) {
		newInstance(t, n).kerf().ends(125, "give the arguments of kerf load")
		newInstance(t, n).kerf("kerf", "load", kernel).ends(125, "only the options of kerf load")
		other := newInstance(t, n)
		other.name = "other"
		other.kerf(kernel).ends(125, "kerf create other")
		for status, words := range map[string]string{
			"active":   "kerf kill web",
			"starting": "kerf kill web",
			"loaded":   "kerf unload web",
		} {
			v := newInstance(t, n)
			netlab.Must(t, os.WriteFile(v.dir+"/"+statusFile, []byte(status), 0o644))
			v.kerf(kernel).ends(125, words)
			if v.read("kerf.log") != "" {
				t.Errorf("kerf has touched an instance that is %s", status)
			}
		}
	})
}
