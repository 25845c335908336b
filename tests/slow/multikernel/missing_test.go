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
	daemon := netlab.Program(t, "mknetd")
	for _, dir := range []string{"/sys/fs", "/dev"} { // of the private host
		netlab.Must(t, unix.Mount("tmpfs", dir, "tmpfs", 0, ""))
		t.Cleanup(func() { netlab.Must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	}
	netlab.Must(t, unix.Mknod(os.DevNull, unix.S_IFCHR|0o666, int(unix.Mkdev(1, 3))))
	path := t.TempDir()
	const modprobe = "modprobe mk_transport"
	for _, tt := range []struct {
		name     string
		check    string
		version  model.Version
		module   bool
		create   string // stays for the next rows
		findings int
		want     string
	}{
		{"ordinary host", "multikernel", model.Mainline, false, "", 1, "is not Multikernel Linux"},
		{"another runtime", "multikernel", model.MK2, true, "/sys/fs/multikernel", 0, "nothing is wrong"},
		{"no kerf", "kerf", model.MK2, true, "", 2, "install kerf"},
		{"no console", "kerf", model.MK2, true, path + "/kerf", 1, "CONFIG_MKTTY"},
		{"no socket option", "multikernel", model.Mainline, false, "/dev/mktty", 1, modprobe},
		{"no module", "multikernel", model.MK2, false, "", 1, modprobe},
		{"healthy", "multikernel,kerf", model.MK2, true, "", 0, "nothing is wrong"},
	} {
		if tt.create != "" {
			netlab.Must(t, os.WriteFile(tt.create, nil, 0o755))
		}
		host := model.New(t, tt.version).Boot(0)
		host.SetModule(tt.module)
		var out strings.Builder
		cmd := exec.Command(daemon, "doctor", "--check", tt.check)
		cmd.Env = append(os.Environ(), "PATH="+path)
		cmd.Stdout = &out
		p, err := host.Start("", cmd)
		netlab.Must(t, err)
		err = p.Wait()
		findings := strings.Count(out.String(), "\n  -> ")
		if (err != nil) != (tt.findings > 0) || findings != tt.findings || !strings.Contains(out.String(), tt.want) {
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
