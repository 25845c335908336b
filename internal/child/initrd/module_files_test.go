package initrd

import (
	"debug/elf"
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mknet/internal/child/childboot"
)

func mustWarnOfModule(t *testing.T, options Options, want string) {
	t.Helper()
	archive, err := plan(t, options)
	check(t, err)
	if len(archive.Warnings) != 1 || !strings.Contains(archive.Warnings[0], want) {
		t.Errorf("--module %q: got the warnings %q, want %q", options.Modules, archive.Warnings, want)
	}
}

func TestModuleFiles(t *testing.T) {
	const usual = "virtio virtio_pci tun vsock vmw_vsock_virtio_transport"
	dir := modularKernel(t)
	writeFile(t, dir+"/modules.alias", "alias devname:net/tun tun\n")
	t.Chdir(t.TempDir())
	writeModule(t, "daxfs.ko", "name=daxfs", "depends=jbd2,crc16")
	writeModule(t, "top.ko.xz", "depends=low-part")
	writeModule(t, "out/renamed.ko.zst", "name=low_part")
	writeModule(t, "vsock.ko.gz", "depends=jbd2")
	writeModule(t, "mk_transport.ko", "depends=vsock")
	writeFile(t, "jbd2", "no module")
	writeFile(t, "devname:net/tun", "no module")
	for values, want := range map[string]string{
		"daxfs.ko":                     usual + " jbd2 daxfs",
		"daxfs ./daxfs.ko daxfs.ko":    usual + " jbd2 daxfs",
		"top.ko.xz out/renamed.ko.zst": usual + " low_part top",
		"out/renamed.ko.zst top.ko.xz": usual + " low_part top",
		"vsock.ko.gz":                  "virtio virtio_pci tun jbd2 vsock vmw_vsock_virtio_transport",
		"mk_transport.ko":              "tun vsock mk_transport",
		"vsock jbd2 devname:net/tun":   usual + " jbd2",
	} {
		if got := loaded(t, Options{Kernel: dir, Modules: strings.Fields(values)}); got != want {
			t.Errorf("--module %q: got %s, want %s", values, got, want)
		}
	}
	alone := Options{NoModules: true, Modules: []string{"top.ko.xz", "out/renamed.ko.zst"}}
	if got := loaded(t, alone); got != "low_part top" {
		t.Errorf("--no-modules: got %s", got)
	}
}

func TestAppendedModuleFile(t *testing.T) {
	t.Parallel()
	file := t.TempDir() + "/daxfs.ko"
	writeModule(t, file, "depends=vsock")
	options := Options{NoModules: true, Modules: []string{file}}
	mustRefuse(t, options, `daxfs needs the module "vsock"`)
	options.Append = true
	mustWarnOfModule(t, options, `daxfs needs the module "vsock"`)

	needed := t.TempDir() + "/vsock.ko"
	writeModule(t, needed)
	for _, earlier := range []Options{{Kernel: modularKernel(t)}, {NoModules: true, Modules: []string{needed}}} {
		root := unpack(t, build(t, earlier))
		unpackInto(t, root, []byte(run(t, "", build(t, options), "gzip", "-d")))
		files, err := filepath.Glob(root + childboot.Modules + "/*")
		check(t, err)
		if !strings.HasSuffix(files[len(files)-1], "-daxfs.ko") {
			t.Errorf("the appended module does not load last: %q", files)
		}
	}
}

func TestBadModuleFiles(t *testing.T) {
	dir := modularKernel(t)
	t.Chdir(t.TempDir())
	writeFile(t, "text.ko", "no module")
	for name, info := range map[string]string{
		"daxfs.ko":  "name=daxfs",
		"twin.ko":   "name=daxfs\x00version=2",
		"crc16.ko":  "name=crc16",
		"path.ko":   "name=../../init",
		"object.ko": "vermagic=",
		"orphan.ko": "depends=gone",
		"newer.ko":  "vermagic=6.12.0 SMP modversions",
	} {
		writeModule(t, name, strings.Split(info, "\x00")...)
	}
	image, err := os.ReadFile("daxfs.ko")
	check(t, err)
	const machineOffset = 18 // e_machine, elf(5)
	binary.NativeEndian.PutUint16(image[machineOffset:], uint16(elf.EM_SPARCV9))
	writeFile(t, "sparc.ko", string(image))
	for values, want := range map[string]string{
		"daxfs":            "the path of its .ko file",
		"absent.ko":        "no such file",
		"text.ko/a.ko":     "cannot be read: not a directory",
		"text.ko":          `"text.ko" is no kernel module`,
		"./":               "not a regular file",
		"object.ko":        "no vermagic",
		"path.ko":          "is not valid",
		"crc16.ko":         "built into the kernel",
		"daxfs.ko twin.ko": "both the module daxfs",
		"orphan.ko":        `no module "gone", which orphan needs`,
		"newer.ko":         `"newer.ko" is for Linux "6.12.0"`,
		"sparc.ko":         "architecture EM_SPARCV9",
	} {
		mustRefuse(t, Options{Kernel: dir, Modules: strings.Fields(values)}, want)
	}
	mustRefuse(t, Options{NoModules: true, Modules: []string{"./typo.ko"}}, "no such file")

	versioned := t.TempDir()
	writeFile(t, versioned+"/modules.builtin", "tun.ko\nmk_transport.ko\n")
	writeModule(t, versioned+"/unused.ko", "vermagic=6.1.0 SMP modversions")
	mustWarnOfModule(t, Options{Kernel: versioned, Modules: []string{"newer.ko"}}, `is for Linux "6.12.0"`)
}

func TestUnpackedModuleHasALimit(t *testing.T) {
	for _, suffix := range []string{".gz", ".xz", ".zst"} {
		path := t.TempDir() + "/a.ko" + suffix
		writeModule(t, path)
		image, err := uncompress(path, maxModuleBytes)
		check(t, err)
		size := int64(len(image))
		_, err = uncompress(path, size)
		check(t, err)
		if _, err := uncompress(path, size-1); err == nil {
			t.Errorf("%s: a module beyond the limit is accepted", suffix)
		}
	}
}
