package multikernel

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/model"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

func TestDoctorNamesMissingTransport(t *testing.T) {
	suite.Root(t)
	netlab.Must(t, unix.Mount("tmpfs", "/sys/fs", "tmpfs", 0, "")) // of the private host
	t.Cleanup(func() { netlab.Must(t, unix.Unmount("/sys/fs", 0)) })
	for _, tt := range []struct {
		name                       string
		version                    model.Version
		multikernel, module, named bool
	}{
		{"ordinary host", model.Mainline, false, false, false},
		{"no socket option", model.Mainline, true, false, true},
		{"no module", model.MK2, true, false, true},
		{"healthy", model.MK2, true, true, false},
	} {
		if tt.multikernel {
			netlab.Must(t, os.MkdirAll("/sys/fs/multikernel", 0o755))
		}
		host := model.New(t, tt.version).Boot(0)
		host.SetModule(tt.module)
		var out strings.Builder
		cmd := exec.Command(netlab.Program(t, "mknetd"), "doctor", "--check", "multikernel")
		cmd.Stdout = &out
		p, err := host.Start("", cmd)
		netlab.Must(t, err)
		if err := p.Wait(); (err != nil) != tt.named || strings.Contains(out.String(), "modprobe mk_transport") != tt.named {
			t.Errorf("%s: doctor says %q, %v", tt.name, out.String(), err)
		}
		if host.Counts().Dials > 0 {
			t.Errorf("%s: doctor has dialled, which leaks a socket", tt.name)
		}
	}
}

func TestOrdinaryKernel(t *testing.T) {
	m := model.New(t, model.Mainline)
	l := &lab{node.New(t), model.Mainline, m, m.Boot(0)}
	c := l.add(t, 1)
	c.startShim()
	c.shimEnds(14, "no multikernel vsock transport")
	l.DoctorNames(t, "mk-shim has ended", "multikernel vsock transport")
}
