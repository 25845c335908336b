package initrd

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mknet/internal/child/childboot"
)

// writeModule compiles an object with a module's .modinfo, and compresses it as its name says.
func writeModule(t *testing.T, path string, info ...string) {
	t.Helper()
	source := ".section .modinfo\n"
	for _, field := range append([]string{"vermagic=6.1.0 SMP"}, info...) {
		source += fmt.Sprintf(".asciz %q\n", field)
	}
	plain := path[:strings.LastIndex(path, ".ko")] + ".ko"
	check(t, os.MkdirAll(filepath.Dir(path), 0o755))
	run(t, "", []byte(source), "as", "-o", plain)
	switch filepath.Ext(path) {
	case ".xz":
		run(t, "", nil, "xz", "--check=crc32", "--lzma2=dict=1MiB", plain) // as scripts/Makefile.modinst
	case ".zst":
		run(t, "", nil, "zstd", "--rm", plain)
	case ".gz":
		run(t, "", nil, "gzip", plain)
	}
}

func modularKernel(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	for name, info := range map[string][]string{
		"tun.ko.xz":                        {"depends="},
		"virtio.ko.zst":                    nil,
		"virtio_pci.ko.gz":                 {"depends=virtio"},
		"vsock.ko":                         nil,
		"vmw_vsock_virtio_transport.ko.xz": {"depends=vsock,virtio"},
		"hv_sock.ko":                       {"depends=vsock"},
		"ext4.ko":                          {"depends=jbd2,crc16", "softdep=pre: crypto-crc32c absent post: late"},
		"jbd2.ko":                          nil,
		"crc32c-intel.ko":                  nil,
		"late.ko":                          {"depends=ext4"},
	} {
		writeModule(t, dir+"/kernel/"+name, info...)
	}
	writeFile(t, dir+"/modules.builtin", "kernel/lib/crc16.ko\nkernel/drivers/virtio/virtio_mmio.ko\n")
	writeFile(t, dir+"/modules.alias", "# Aliases\nalias crypto-crc32c crc32c_intel\n")
	return dir
}

// loaded returns the modules in the order of their files' names.
func loaded(t *testing.T, options Options) string {
	t.Helper()
	files, err := filepath.Glob(unpack(t, build(t, options)) + childboot.Modules + "/*")
	check(t, err)
	var names []string
	for _, file := range files {
		run(t, "", nil, "readelf", "--file-header", file)
		_, name, _ := strings.Cut(filepath.Base(file), "-")
		names = append(names, strings.TrimSuffix(name, ".ko"))
	}
	return strings.Join(names, " ")
}

func TestModulesInOrder(t *testing.T) {
	t.Parallel()
	const usual = "virtio virtio_pci tun vsock vmw_vsock_virtio_transport"
	dir := modularKernel(t)
	for extra, want := range map[string]string{
		"":                  usual,
		"tun crc16":         usual,
		"crc32c-intel":      usual + " crc32c_intel",
		"ext4":              usual + " crc32c_intel jbd2 ext4 late",
		"hv_sock":           "tun vsock hv_sock",
		"hv_sock jbd2 jbd2": "tun vsock hv_sock jbd2",
	} {
		if got := loaded(t, Options{Kernel: dir, Modules: strings.Fields(extra)}); got != want {
			t.Errorf("--module %q: got %s, want %s", extra, got, want)
		}
	}
}

func TestOnlyVhostPCINeedsFewerDrivers(t *testing.T) {
	t.Parallel()
	dir := modularKernel(t)
	writeFile(t, dir+"/modules.builtin", "")
	writeModule(t, dir+"/kernel/virtio_console.ko", "depends=virtio")
	writeModule(t, dir+"/kernel/virtio_mmio.ko", "depends=virtio")
	const want = "virtio virtio_pci tun vsock vmw_vsock_virtio_transport"
	if got := loaded(t, Options{Kernel: dir, OnlyVhostPCI: true}); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestConsoleHasItsDriver(t *testing.T) {
	t.Parallel()
	dir := modularKernel(t)
	writeModule(t, dir+"/kernel/virtio_console.ko", "depends=virtio")
	for extra, want := range map[string]string{
		"":        "virtio virtio_pci virtio_console tun vsock vmw_vsock_virtio_transport",
		"hv_sock": "virtio virtio_pci virtio_console tun vsock hv_sock",
	} {
		if got := loaded(t, Options{Kernel: dir, Modules: strings.Fields(extra)}); got != want {
			t.Errorf("--module %q: got %s, want %s", extra, got, want)
		}
	}
}

func TestOtherKernels(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	writeFile(t, dir+"/modules.builtin", "kernel/tun.ko\nkernel/vsock.ko\nkernel/vmw_vsock_virtio_transport.ko\n")
	if got := loaded(t, Options{Kernel: dir}); got != "" {
		t.Errorf("all is built in: got %s", got)
	}
	writeFile(t, dir+"/modules.builtin", "kernel/tun.ko\nkernel/vsock.ko\n")
	mustRefuse(t, Options{Kernel: dir}, "no vsock transport")

	writeModule(t, dir+"/kernel/mk_transport.ko.zst")
	if got := loaded(t, Options{Kernel: dir}); got != "mk_transport" {
		t.Errorf("Multikernel Linux: got %s", got)
	}
	writeFile(t, dir+"/old/mk_transport.ko", "a file that depmod did not choose")
	writeFile(t, dir+"/modules.dep", "kernel/mk_transport.ko.zst:\n")
	if got := loaded(t, Options{Kernel: dir}); got != "mk_transport" {
		t.Errorf("with modules.dep: got %s", got)
	}
}

func TestKernelInARootFileSystem(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	writeFile(t, root+"/usr/lib/modules/6.1.0/modules.builtin", "kernel/tun.ko\n")
	writeModule(t, root+"/usr/lib/modules/6.1.0/mk_transport.ko")
	if got := loaded(t, Options{Kernel: root}); got != "mk_transport" {
		t.Errorf("got %s", got)
	}
}

func TestBadModules(t *testing.T) {
	t.Parallel()
	dir := modularKernel(t)
	writeModule(t, dir+"/orphan.ko", "depends=gone")
	writeModule(t, dir+"/foreign.ko", "vermagic=6.12.0 SMP")
	for _, name := range []string{"cut.ko.xz", "short.ko.zst", "bad.ko.gz", "text.ko"} {
		writeFile(t, dir+"/"+name, "damaged")
	}
	for name, want := range map[string]string{
		"daxfs":   `no module "daxfs"`,
		"../tun":  `no module "../tun"`,
		"orphan":  `no module "gone", which orphan needs`,
		"foreign": `is for Linux "6.12.0"`,
		"cut":     "cut.ko.xz",
		"short":   "short.ko.zst",
		"bad":     "bad.ko.gz",
		"text":    "text.ko",
	} {
		mustRefuse(t, Options{Kernel: dir, Modules: []string{name}}, want)
	}
	mustRefuse(t, Options{Kernel: t.TempDir()}, "no module tun")
	mustRefuse(t, Options{Kernel: "0.0-none"}, `no directory of modules at "/lib/modules/0.0-none"`)
}
