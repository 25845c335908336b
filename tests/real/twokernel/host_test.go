//go:build twokernel

package twokernel

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
	"mknet/tests/real/twokernel/vsock"
)

var images = flag.String("images", "twokernel", "directory below bin with the files of kernel.sh")

func TestMain(m *testing.M) { netlab.Main(m) }

// patience is for any event. A boot of QEMU inside QEMU takes minutes even on an idle machine.
const patience = 40 * time.Minute

const (
	internetAddr = "203.0.113.7"
	hostAddr     = "203.0.113.10"
)

// host is a root shell on a host with mknet, which has a private internet.
type host struct {
	t       *testing.T
	shell   *process.Shell
	changes []string // pairs of a text of the page and its replacement
	kernel  string   // directory of the child's modules; only on a private host
}

func binDir(t *testing.T) string { return filepath.Dir(netlab.Program(t, "mknetd")) }

// withoutBootTimeout is needed because emulation on a busy machine exceeds any limit.
var withoutBootTimeout = []string{"mknetd child run web ", "mknetd child run web --boot-timeout 0 "}

// privateHost runs on this machine's kernel. The package vsock plays the child's vsock device.
func privateHost(t *testing.T) *host {
	t.Helper()
	bin := binDir(t)
	dir := t.TempDir()
	_, err := vsock.Listen(vsock.Config{QEMU: "/run/vsock.qemu", Socket: "/run/vsock", CID: 7, OnlyWhileRunning: true})
	netlab.Must(t, err)

	// In a PID namespace the shell sees only its own processes, and they all end with it.
	cmd := exec.Command("unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "-o", "pipefail")
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "no_proxy=*")
	shell, err := process.StartShell(dir+"/shell.log", cmd)
	netlab.Must(t, err)

	kernel := bin + "/" + *images
	h := &host{t: t, shell: shell, kernel: kernel + "/kernel"}
	h.changes = []string{
		"modprobe vhost_vsock\n", "",
		"mknetd child run web ", "mknetd child run web --boot-timeout 0 --agent hvsock:///run/vsock:1023 ",
		"mknetd run --child ", "mknetd run --child --kernel " + kernel + " ",
		"-device vhost-vsock-pci,guest-cid={cid}", "-chardev socket,id=vsock,path=/run/vsock.qemu " +
			"-device vhost-user-vsock-pci,chardev=vsock " +
			"-M memory-backend=memory -object memory-backend-memfd,id=memory,size=256M,share=on",
		"/boot/vmlinuz-$(uname -r)", kernel + "/vmlinuz",
		"mknetd child initrd ", "mknetd child initrd --kernel '" + h.kernel + "' ",
	}
	if !netlab.HasKVM() { // QEMU would complain
		h.changes = append(h.changes, "-accel kvm ", "")
	}
	h.prepare()
	return h
}

// virtualHost is a virtual machine with Debian's kernel, its vhost_vsock, and QEMU.
func virtualHost(t *testing.T) *host {
	t.Helper()
	// Machine always has a vsock device. Here nothing uses it.
	_, err := vsock.Listen(vsock.Config{QEMU: "/run/vsock.qemu", Socket: "/run/vsock", CID: 3})
	netlab.Must(t, err)
	nested := binDir(t) + "/" + *images + "/nested"
	machine := Machine{Images: nested, OwnClock: true, MemoryMiB: 1536, KVM: netlab.HasKVM()}
	shell, _, err := machine.Boot("/run/vsock.qemu", t.TempDir()+"/console.log")
	netlab.Must(t, err)
	h := &host{t: t, shell: shell, changes: withoutBootTimeout}
	h.do("cd /srv")
	h.prepare()
	return h
}

// internet plays example.org and example.com. The web server logs each request.
const internet = `set -e
ip netns add internet
ip link add up0 type veth peer name inet0 netns internet
ip -n internet addr add ` + internetAddr + `/24 dev inet0
ip -n internet link set inet0 up
ip addr add ` + hostAddr + `/24 dev up0
ip link set up0 up
ip route add default via ` + internetAddr + `
echo nameserver ` + internetAddr + ` > /etc/resolv.conf
mkdir -p site/cgi-bin
echo 'the page of the site' > site/index.html
ip netns exec internet busybox httpd -f -vv -p 0.0.0.0:80 -h site &>> web.log &
ip netns exec internet dnsmasq --keep-in-foreground --conf-file=/dev/null --user=root --no-resolv --no-hosts \
	--pid-file= --local=/#/ --host-record=example.org,example.com,` + internetAddr + ` --log-queries --log-facility=- &>> dns.log &`

func (h *host) prepare() {
	h.t.Cleanup(func() {
		if h.t.Failed() && !h.shell.Ended() {
			logs, _ := h.try("tail -n 60 *.log")
			h.t.Log(logs)
		}
		h.shell.Kill()
	})
	h.do("(" + internet + "\n)")
	h.await("curl -sS http://example.com", "the page of the site")
	h.do(": > web.log; : > dns.log")
}

// serve installs a mknetd, and starts the daemon and the resolver.
func (h *host) serve(mknetd string) {
	h.t.Helper()
	h.startDaemon(mknetd)
	h.do("/run/sbin/mknetd names &> names.log & names=$!")
	h.await("cat names.log", "resolving")
}

// upgrade replaces the running daemon and resolver by this tree's, as docs/upgrade.md says.
func (h *host) upgrade() {
	h.t.Helper()
	h.do("kill $daemon && wait $daemon")
	h.startDaemon("mknetd")
	h.do("kill -HUP $names")
	h.await("grep -c resolving names.log", "2")
}

func (h *host) startDaemon(mknetd string) {
	h.t.Helper()
	h.do("mkdir -p /run/sbin && cp $(command -v " + mknetd + ") /run/sbin/new && mv /run/sbin/{new,mknetd}")
	h.do("/run/sbin/mknetd serve &>> mknetd.log & daemon=$!")
	h.await("curl -sS --unix-socket /run/mknetd.sock http://mknetd/v1/daemon/health", `"pending":0`)
}

func (h *host) try(script string) (output string, status int) {
	h.t.Helper()
	output, status, err := h.shell.Run(script, patience)
	if err != nil {
		h.t.Fatalf("%s: %v\n%s", script, err, output)
	}
	return output, status
}

// do runs a script that must succeed, and print each of words.
func (h *host) do(script string, words ...string) string {
	h.t.Helper()
	output, status := h.try(script)
	if status != 0 {
		h.t.Fatalf("%s: status %d\n%s", script, status, output)
	}
	netlab.Contains(h.t, output, words...)
	return output
}

// await repeats a script until it prints want. It gives up if `child run` has ended meanwhile.
func (h *host) await(script, want string) {
	h.t.Helper()
	for deadline := time.Now().Add(patience); ; time.Sleep(time.Second) {
		_, running := h.try(`[ -z "${run-}" ] || kill -0 $run`)
		output, _ := h.try(script)
		if strings.Contains(output, want) {
			return
		}
		if running != 0 || time.Now().After(deadline) {
			h.t.Fatalf("%s does not print %q:\n%s", script, want, output)
		}
	}
}

func (h *host) write(path, text string) {
	h.t.Helper()
	h.do(fmt.Sprintf("mkdir -p %s && cat > %s <<'END' && chmod +x %[2]s\n%s\nEND", filepath.Dir(path), path, text))
}
