package check

import (
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"mknet/tests/lab/kerf"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// nicStepNames are those of a child with a NIC. Its shim carries no packets.
var nicStepNames = strings.Fields(`daemon add check two-attachments boot own-kernel traffic mtu transfer
	back-pressure sibling power-cut second-boot exit-status del second-round policy nic forged-source second-del
	inventory descriptors`)

// onKerf starts a check on a host with Multikernel Linux.
func onKerf(t *testing.T, n *node.Node, h *kerf.Host, steps []string, args ...string) *run {
	r := newRun(t, n)
	r.steps = steps
	return r.startCommand(h.Command(r.arguments(args...)...))
}

func passesOnKerf(t *testing.T, r *run, web *kerf.Instance) {
	r.passes()
	r.leftNothing()
	netlab.Contains(t, r.result.Versions["kerf"], "kerf, version 0.")
	if strings.Contains(r.read("stdout"), "has added objects") {
		t.Error("a check on a quiet host finds foreign objects")
	}
	if web.Status() != "ready" {
		t.Errorf("the instance is %s after %q", web.Status(), web.Calls())
	}
}

// The manual's example has an instance with a NIC.
func TestKerfExample(t *testing.T) {
	n := node.NewDual(t)
	h := kerf.New(t, n, kerf.Since(t, kerf.MK7))
	netlab.Must(t, syscall.Mount(kerf.Dir, "/boot", "", syscall.MS_BIND, ""))
	t.Cleanup(func() { netlab.Must(t, syscall.Unmount("/boot", syscall.MNT_DETACH)) })
	page, err := os.ReadFile(repository + "docs/multikernel.md")
	netlab.Must(t, err)
	example := regexp.MustCompile("```sh\n([^`]*)mknetd child check ([^\n]*)").FindStringSubmatch(string(page))
	if out, err := h.Shell("modprobe -r mk_vnet\n" + example[1]).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	passesOnKerf(t, onKerf(t, n, h, nicStepNames, strings.Fields(example[2])...), h.Instance("web"))
}

func TestKerf(t *testing.T) {
	n := node.New(t)
	h := kerf.New(t, n, kerf.Since(t, kerf.MK5))
	web := h.Create(t, "web")
	args := []string{"web", "--kerf", "--kernel", h.Kernel}

	// The kernel that this check leaves must not block the next one.
	web.DieWith("Kernel panic - not syncing: No working init found.")
	web.Fail("unload", syscall.EIO)
	onKerf(t, n, h, stepNames, args...).ends(1).want("boot", "failed", "No working init found", "kerf unload")
	web.DieWith("")
	web.Fail("unload", nil)

	passesOnKerf(t, onKerf(t, n, h, stepNames, args...), web)
}

func TestOlderReleasesOfKerf(t *testing.T) {
	suite.Target(t, "sweep")
	n := node.NewDual(t)
	for release := kerf.MK2; release < kerf.Newest; release++ {
		t.Run(release.String(), func(t *testing.T) {
			h := kerf.New(t, n, release)
			web := h.Create(t, "web")
			r := onKerf(t, n, h, stepNames, "web", "--kerf", "--", "--kernel="+h.Kernel, "--initrd="+h.Initrd)
			passesOnKerf(t, r, web)
		})
	}
}
