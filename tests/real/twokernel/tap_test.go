//go:build twokernel

package twokernel

import (
	"strings"
	"testing"

	"mknet/tests/node/docs"
)

// virtioNIC gives the launcher of host.qemu a NIC, as docs/child-kernels.md does.
const virtioNIC = " -netdev tap,id=n,ifname={tap} -device virtio-net-pci,netdev=n,romfile="

// TestChildWithANIC boots the agent on a real virtio NIC. The kernel command line makes it a child of kerf.
func TestChildWithANIC(t *testing.T) {
	h := privateHost(t)
	h.write("/etc/mknetd/config.yaml", "childPool6: fd00:30::/64")
	h.serve("mknetd")
	h.writeServer("root")
	h.do("mknetd child initrd --kernel " + h.kernel + " --add root/app=/app --add root/bin=/bin -- /app/server > child.cpio")
	launcher := h.qemu("child.cpio", "mk-agent.multikernel=1") + virtioNIC
	const flags = "--allow example.org:80 -p 8080:80 "

	t.Log("a command, and the death of each program of the host")
	h.start("exec " + childRun + flags + "-- " + launcher)
	h.awaitServer()
	h.do(inChild("grep -e Uid -e NoNewPrivs /proc/self/status; ip address"), "Uid:\t65534", "NoNewPrivs:\t1", "fd00:30::")
	h.do("mknetd endpoints web", "mode: tap")
	h.obeysItsList()
	h.survivesItsShim()
	h.do("kill -KILL $daemon; wait $daemon; true")
	h.obeysItsList()
	h.startDaemon("mknetd")
	h.endServer()
	h.wait(7, "--allow example.com")

	t.Log("a job, and a gentle stop")
	h.start("exec " + childRun + flags + `--stop-timeout 20m --exec "busybox sh -c '
		trap \"exit 9\" TERM; busybox wget -qO- http://example.org; busybox sleep 9999 & wait'" -- ` + launcher)
	h.await("cat child.log", "the page of the site")
	h.do("kill -TERM $run")
	h.wait(9)

	t.Log("no vsock, and SIGKILL")
	_, options, _ := strings.Cut(launcher, "-M ")
	h.start("exec mknetd child run web " + flags + "-- qemu-system-x86_64 -accel " + accelerator() +
		" -nodefaults -display none -serial stdio -M " + options)
	h.awaitServer()
	h.obeysItsList()
	h.do("kill -KILL $run; wait $run; unset run")
	h.await("mknetd endpoints | grep -c web; busybox pidof mknetd-child qemu-system-x86_64 | wc -w", "0\n0")
	h.nothingIsLeft()
}

func TestCheckOfANIC(t *testing.T) {
	h := privateHost(t)
	h.write("/etc/mknetd/config.yaml", "childPool6: fd00:30::/64")
	h.startDaemon("mknetd")
	h.do("mknetd child initrd --kernel " + h.kernel + " > any.cpio")
	check := shortCheck + "--agent hvsock:///run/vsock:1023 -- " + h.qemu("any.cpio", "") + virtioNIC
	t.Log(h.do(check, allPassed, "the child's NIC"))
}

func TestNICOfTheManual(t *testing.T) {
	h := privateHost(t)
	h.serve("mknetd")
	page := h.page()
	blocks := docs.NotRun(t, "../../../docs/child-kernels.md", "Give the child a NIC")
	h.do(page.pack)
	h.start(page.qemu + "exec " + strings.NewReplacer(h.changes...).Replace(blocks[0]))
	h.await("curl -sS http://localhost:8080", "hello from the child")
	h.do("kill -TERM $run")
	h.wait(143, "the page of the site", "--allow example.com")
}
