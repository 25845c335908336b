package preset

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"mknet/internal/child/launchers"
)

func TestCommandOfEachPlatform(t *testing.T) {
	ram, _ := hostMemoryMiB()
	for _, c := range []struct {
		arch   string
		hasKVM bool
		want   []string
	}{
		{"amd64", false, []string{
			"qemu-system-x86_64 -accel tcg -cpu Haswell-v2,", "-smp 1,maxcpus=2 ", "-machine q35,", "=ttyS0 ",
		}},
		{"amd64", true, []string{"-accel kvm -cpu max ", "-machine q35,"}},
		{"arm64", false, []string{"qemu-system-aarch64 -accel tcg -cpu neoverse-n1 ", "-machine virt,", "=ttyAMA0 "}},
		{"arm64", true, []string{"-accel kvm -cpu max ", "gic-version=max", fmt.Sprintf(" -m %dM ", min(ram/2, 4096))}},
	} {
		p := platforms[c.arch]
		got := strings.Join(p.command(p.programs[0], c.hasKVM, Resources{}.withDefaults(c.hasKVM), nil), " ")
		for _, want := range c.want {
			if !strings.Contains(got, want) {
				t.Errorf("%s, KVM %t: %q lacks %q", c.arch, c.hasKVM, got, want)
			}
		}
	}
}

// Only a launcher that is known as QEMU gets its vsock device in the sandbox, and keeps the token from ps.
func TestEachProgramIsKnownAsQEMU(t *testing.T) {
	for arch, p := range platforms {
		for _, program := range p.programs {
			args := p.command(program, true, Resources{}, []string{"-device", "vhost-vsock-pci"})
			if _, ok := launchers.Recognize(args, nil).WithVhostMark(); !ok {
				t.Errorf("%s: %s gets no vsock device", arch, program.path)
			}
			if !launchers.Recognize(args, nil).HasOnlyVhostPCI() {
				t.Errorf("%s: %s gets drivers for devices that it lacks", arch, program.path)
			}
		}
	}
}

func TestFindQEMU(t *testing.T) {
	for arch, p := range platforms {
		root := t.TempDir()
		t.Setenv("PATH", root)
		p.programs = slices.Clone(p.programs)
		p.programs[1].path = root + p.programs[1].path
		if _, err := p.findQEMU(); !strings.Contains(fmt.Sprint(err), "apt-get install "+p.qemuPackage) {
			t.Errorf("%s without QEMU: got %v", arch, err)
		}
		for _, path := range []string{root + "/usr/libexec/qemu-kvm", root + "/" + p.programs[0].path} {
			if err := openImage(t, path, nil).Chmod(0o755); err != nil {
				t.Fatal(err)
			}
			if got, err := p.findQEMU(); err != nil || !strings.HasSuffix(path, got.path) {
				t.Errorf("%s: got %q and %v, want %s", arch, got.path, err, path)
			}
		}
	}
}
