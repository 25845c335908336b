//go:build twokernel

package twokernel

import (
	"strconv"
	"strings"
	"testing"
)

// diallerRun boots the child of dialler-image.sh.
const diallerRun = `exec mknetd child run web --boot-timeout 0 FLAGS -- \
	qemu-system-x86_64 -accel tcg -m 256 -nodefaults -display none -serial stdio -no-reboot \
	-device vhost-vsock-pci,guest-cid={cid} -kernel /dialler/vmlinuz -initrd /dialler/child.cpio \
	-append 'console=ttyS0 quiet panic=-1 no_timer_check mitigations=off cryptomgr.notests {cmdline}'`

const (
	listenerName = "port 5000 (socat)"
	vsockCheck   = "mknetd doctor --check vsock"
	// These have a launcher that mknet does not know. It ends at once.
	scriptRun    = "! mknetd child run script -- busybox true '{cmdline}' '{cid}' 2>&1"
	scriptLaunch = "mknetd child launch --agent vsock://7:1023 FLAGS -- busybox echo started 2>&1"
)

// TestHostsVsockListeners shows what a child reaches beside its link. Its result depends on the kernel.
func TestHostsVsockListeners(t *testing.T) {
	h := virtualHost(t)
	h.serve("mknetd")
	h.do("modprobe vhost_vsock")
	h.do("ls /dialler/child.cpio")
	h.do(scriptRun, "never online")
	h.do(h.edit(scriptLaunch, "FLAGS", ""), "started")

	h.do("unshare --net socat -d -d -u VSOCK-LISTEN:5001 /dev/null &> container.log & container=$!")
	h.await("cat container.log", "listening on")
	h.do("! "+h.edit(scriptLaunch, "FLAGS", ""), "port 5001 (socat)")
	h.do("kill $container; wait $container; true")

	h.do("touch heard; socat -d -d -u VSOCK-LISTEN:5000,fork OPEN:heard,append &> listener.log & listener=$!")
	h.await("cat listener.log", "listening on")
	h.do(vsockCheck, "nothing is wrong")

	major, err := strconv.Atoi(strings.TrimSpace(h.do("uname -r | cut -d. -f1")))
	if err != nil {
		t.Fatal(err)
	}
	h.do("! "+h.edit(scriptLaunch, "FLAGS", ""), listenerName, "--share-vsock")
	h.do(h.edit(scriptLaunch, "FLAGS", "--share-vsock"), "started")
	if major < 7 {
		h.do(scriptRun, listenerName, "--share-vsock")
		h.do("mkdir -m 777 project && cd project && ! mknetd run --child -u 65534 -- true 2>&1 && cd ..",
			listenerName, "--share-vsock")
	} else {
		h.do(h.edit(scriptRun, "script", "script --share-network"), listenerName, "vhostfd={vhostfd}")
		missesListener(h, diallerRun)
		missesListener(h, h.edit(diallerRun, "qemu-system", "busybox env qemu-system")) // it gets no {vhostfd}
	}
	reachesListener(h)
}

func startDialler(h *host, run, flags string) (output string) {
	h.t.Helper()
	h.start(h.edit(run, "FLAGS", flags))
	h.await("cat child.log", "the dial has ended with")
	return h.do("cat child.log", "child web is online")
}

func missesListener(h *host, run string) {
	output := startDialler(h, run, "")
	if !strings.Contains(output, "Connection reset by peer") || strings.Contains(output, "vsock listener") {
		h.t.Errorf("want a refused dial and no warning:\n%s", output)
	}
	h.do("! grep accepting listener.log && [ ! -s heard ]")
	h.do(vsockCheck, "nothing is wrong")

	h.do("nsenter -n -t $(busybox pidof mk-shim) cat /proc/sys/net/vsock/ns_mode", "local")
	h.do("[ /proc/$(busybox pidof qemu-system-x86_64)/ns/net -ef /proc/$(busybox pidof mk-shim)/ns/net ]")
	// The host's own sysctl takes one write, which must still be the operator's.
	h.do("cat /proc/sys/net/vsock/child_ns_mode", "global")
	h.do("echo global > /proc/sys/net/vsock/child_ns_mode")

	// The next shim must start in the same namespace.
	h.do("kill -KILL $(busybox pidof mk-shim)")
	h.await("cat child.log", "gets a new mk-shim")
	h.await("mknetd endpoints", "connected")
	stopDialler(h)
}

func reachesListener(h *host) {
	startDialler(h, diallerRun, "--share-vsock")
	h.do("cat child.log", "the dial has ended with 0")
	h.await("cat heard", "a word from the child")
	h.do("! "+vsockCheck, "web", listenerName)

	h.do("kill $listener; wait $listener; true")
	h.await(vsockCheck, "nothing is wrong") // the listener's last fork may still have its socket
	stopDialler(h)
}

func stopDialler(h *host) {
	h.t.Helper()
	h.do("kill -TERM $run")
	h.wait(143)
}

// Most hosts have vhost_vsock, and before Linux 7.0 the child shares it with them.
func TestOneLineOnVhostVsock(t *testing.T) {
	h := virtualHost(t)
	h.serve("mknetd")
	h.do("modprobe vhost_vsock; mkdir -m 777 /srv/project; cd /srv/project")
	const run = "mknetd run --child --boot-timeout 0 -u 65534 "
	h.do(run+"--print-command -- true", "vhost-vsock-pci")
	h.do("seq 1000 | "+run+"-- busybox wc -l", "1000")
}
