package preset

import (
	"errors"
	"fmt"
	"io"
	"os/exec"
	"runtime"
)

// platform has all that differs between architectures. Each value must suit QEMU 7.2 and all later releases.
type platform struct {
	name     string
	programs []qemuProgram // the first one that the host has wins
	machine  string
	cmdline  string // the console, and other words for this machine's kernel
	// needsRAMSize is set if the machine does not take the size from its memory backend, as "virt" of QEMU 7.2.
	needsRAMSize bool

	qemuPackage, kernelPackage string // Debian's

	formats string // of kernels, for a hint
	// readImage returns errNoKernel if the file has none of these formats.
	readImage func(*io.SectionReader) (kernelImage, error)
}

// qemuProgram is one build of QEMU.
type qemuProgram struct {
	path string
	// emulatedCPU is a fixed model, because "max" grows with each release of QEMU. For example, Linux 6.1 hangs on
	// a CPU that has fsrm without erms.
	emulatedCPU string
}

const (
	// rhelQEMU is the only QEMU of RHEL and its rebuilds. It has fewer machines and CPUs than other builds.
	rhelQEMU = "/usr/libexec/qemu-kvm"

	// haswell is the oldest model with x86-64-v3, which the host's programs may need. QEMU 7.2 cannot emulate the
	// first four features, and emulates erms slowly. The vendor and numbers are those of QEMU's default CPU. On
	// Intel's, Linux would guard against Meltdown, and so flush the emulator's TLB at each system call.
	haswell = "Haswell-v2,pcid=off,invpcid=off,x2apic=off,tsc-deadline=off,erms=off," +
		"vendor=AuthenticAMD,family=15,model=107"

	// noBusSearch keeps Linux from probing 255 PCI buses for a host bridge that ACPI does not list
	// (pcibios_fixup_peer_bridges). QEMU lists each one.
	noBusSearch = "pci=lastbus=0"
)

// platforms has a row for each GOARCH on which `run --child` works.
//
// x86-64 keeps the machine q35, because microvm would save only a tenth of the kernel's boot. It also keeps the
// compressed kernel, because Linux randomizes its address (KASLR) while it unpacks.
var platforms = map[string]platform{
	"amd64": {
		name:          "x86-64",
		programs:      []qemuProgram{{"qemu-system-x86_64", haswell}, {rhelQEMU, haswell}},
		machine:       "q35,smbus=off", // RHEL deprecates "pc"
		cmdline:       "console=ttyS0 no_timer_check " + noBusSearch,
		qemuPackage:   "qemu-system-x86",
		kernelPackage: "linux-image-cloud-amd64",
		formats:       "a vmlinuz, a bzImage or a vmlinux",
		readImage:     readX86Image,
	},
	"arm64": {
		name:          "arm64",
		programs:      []qemuProgram{{"qemu-system-aarch64", "neoverse-n1"}, {rhelQEMU, "cortex-a57"}},
		machine:       "virt,gic-version=max", // with KVM, that is the host's version
		cmdline:       "console=ttyAMA0",
		needsRAMSize:  true,
		qemuPackage:   "qemu-system-arm",
		kernelPackage: "linux-image-cloud-arm64",
		formats:       "a vmlinuz, an Image or an Image.gz",
		readImage:     readARMImage,
	},
}

func hostPlatform() (platform, error) {
	p, ok := platforms[runtime.GOARCH]
	if !ok {
		return p, errors.New("--child knows QEMU only for x86-64 and arm64\n  -> name your launcher with mknetd child run")
	}
	return p, nil
}

func (p platform) findQEMU() (qemuProgram, error) {
	for _, program := range p.programs {
		if _, err := exec.LookPath(program.path); err == nil {
			return program, nil
		}
	}
	return qemuProgram{}, fmt.Errorf("%s is missing\n"+
		"  -> install it (Debian, Ubuntu: apt-get install %s; RHEL: dnf install qemu-kvm-core)",
		p.programs[0].path, p.qemuPackage)
}
