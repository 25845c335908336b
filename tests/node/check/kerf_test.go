package check

import (
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"mknet/tests/lab/kerf"
	"mknet/tests/lab/model"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// onKerf starts a check on a host with Multikernel Linux.
func onKerf(t *testing.T, n *node.Node, h *kerf.Host, args ...string) *run {
	r := newRun(t, n)
	return r.startCommand(h.Command(r.arguments(args...)...))
}

func passesOnKerf(t *testing.T, r *run, web *kerf.Instance) {
	r.passes()
	r.leftNothing()
	netlab.Contains(t, r.result.Versions["kerf"], "stand-in")
	if strings.Contains(r.read("stdout"), "has added objects") {
		t.Error("a check on a quiet host finds foreign objects")
	}
	if web.Status() != "ready" {
		t.Errorf("the instance is %s after %q", web.Status(), web.Calls())
	}
}

func TestKerf(t *testing.T) {
	n := node.New(t)
	h := kerf.New(t, n, model.MK5)
	netlab.Must(t, syscall.Mount(kerf.Dir, "/boot", "", syscall.MS_BIND, ""))
	t.Cleanup(func() { netlab.Must(t, syscall.Unmount("/boot", syscall.MNT_DETACH)) })
	page, err := os.ReadFile(repository + "docs/multikernel.md")
	netlab.Must(t, err)
	example := regexp.MustCompile(`(?s)(kerf init .*?)mknetd child check ([^\n]*)`).FindStringSubmatch(string(page))
	netlab.Must(t, h.Shell(example[1]).Run())
	args := strings.Fields(example[2])
	web := h.Instance("web")

	// The kernel that this check leaves must not block the next one.
	web.DieWith("Kernel panic - not syncing: No working init found.")
	web.Fail("unload", syscall.EIO)
	onKerf(t, n, h, args...).ends(1).want("boot", "failed", "No working init found", "kerf unload")
	web.DieWith("")
	web.Fail("unload", nil)

	passesOnKerf(t, onKerf(t, n, h, args...), web)
}

func TestOlderReleasesOfKerf(t *testing.T) {
	suite.Target(t, "sweep")
	n := node.NewDual(t)
	for _, version := range []model.Version{model.MK2, model.MK3, model.MK4} {
		t.Run(version.Name, func(t *testing.T) {
			h := kerf.New(t, n, version)
			web := h.Create("web")
			passesOnKerf(t, onKerf(t, n, h, "web", "--kerf", "--", "--kernel="+h.Kernel, "--initrd="+h.Initrd), web)
		})
	}
}
