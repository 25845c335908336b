//go:build twokernel

package twokernel

import (
	"strings"
	"testing"

	"mknet/tests/lab/suite"
)

const (
	// shortCheck waits as long as emulation on a busy machine needs.
	shortCheck = "mknetd child check --transfer-time 1s --boot-timeout 0 --step-timeout 20m "
	allPassed  = " passed, 0 failed, 0 not run"
)

// TestCheckOfThePreset is the case that runs on each kernel.
func TestCheckOfThePreset(t *testing.T) {
	h := privateHost(t)
	h.startDaemon("mknetd")
	t.Log(h.do(shortCheck+"--report check.txt --kernel "+h.kernel+"/..", allPassed))
	h.do("cat check.txt", allPassed, "QEMU emulator version")
	h.do(`! mknetd endpoints | grep check- && ! ls -d /run/mknet-check-*`)
	h.do(`! cat /proc/[0-9]*/cmdline 2> /dev/null | tr '\0' ' ' | grep -E 'qem[u]|virtiof[s]|vhost-devic[e]|mk-shi[m]'`)
}

func TestCheckOfOwnLauncher(t *testing.T) {
	h := privateHost(t)
	h.write("/etc/mknetd/config.yaml", "childPool6: fd00:30::/64")
	h.startDaemon("mknetd")
	check := shortCheck + "--agent hvsock:///run/vsock:1023 -- " + h.qemu("any.cpio", "")
	h.do("mknetd child initrd --kernel " + h.kernel + " > any.cpio")
	t.Log(h.do(check, allPassed))
}

// TestCheckOfTheHelp runs the launcher of the command's help. Its long form has a real vhost_vsock, and so boots
// three children inside a guest.
func TestCheckOfTheHelp(t *testing.T) {
	const printExample = `mknetd child check --help | sed -n '/check --kernel/,/[^\\]$/p'`
	if suite.IsLong() {
		h := virtualHost(t)
		h.startDaemon("mknetd")
		h.do("modprobe vhost_vsock") // as in the README
		t.Log(h.do(h.edit(h.do(printExample), "mknetd child check ", shortCheck), allPassed))
		return
	}
	h := privateHost(t)
	h.startDaemon("mknetd")
	example := h.edit(h.do(printExample), `"$(uname -r)"`, h.kernel+"/.. --agent hvsock:///run/vsock:1023")
	example = strings.NewReplacer(h.changes...).Replace(example)
	t.Log(h.do(h.edit(example, "mknetd child check ", shortCheck), allPassed))
}
