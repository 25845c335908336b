package preset

import (
	"debug/elf"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// bzImage has two sectors of setup and 4,096 bytes of kernel.
func bzImage(release string) []byte {
	image := make([]byte, 3*sectorBytes+4096)
	image[setupSectorsAt] = 2
	binary.LittleEndian.PutUint32(image[paragraphsAt:], 4096/paragraphBytes)
	copy(image[magicAt:], "HdrS")
	binary.LittleEndian.PutUint16(image[versionPointerAt:], 0x100)
	copy(image[sectorBytes+0x100:], release+" (builder@example.org) #1")
	return image
}

func openImage(t *testing.T, path string, content []byte) *os.File {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, content, 0o644); err != nil {
		t.Fatal(err)
	}
	image, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { image.Close() })
	return image
}

func TestCheckImage(t *testing.T) {
	program, err := os.ReadFile("/bin/sh")
	if err != nil {
		t.Fatal(err)
	}
	const other = "is no kernel for x86-64"
	whole := bzImage("6.1.0")
	for name, c := range map[string]struct {
		content []byte
		want    string
	}{
		"whole":     {whole, "<nil>"},
		"signed":    {append(bzImage("6.1.0"), "signature"...), "<nil>"},
		"unpadded":  {whole[:len(whole)-paragraphBytes+1], "<nil>"},
		"cut":       {whole[:len(whole)-100], "is cut short"},
		"empty":     {nil, other},
		"a page":    {[]byte("<html>Not found</html>"), other},
		"for arm64": {armImage("6.1.0"), other},
		"a program": {program, other},
	} {
		path := t.TempDir() + "/vmlinuz"
		_, err := platforms["amd64"].inspect(path, openImage(t, path, c.content))
		if got := fmt.Sprint(err); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestModulesAreFoundByTheImagesRelease(t *testing.T) {
	root := t.TempDir()
	modules := root + "/usr/lib/modules/6.1.0-own"
	if err := os.MkdirAll(modules, 0o755); err != nil {
		t.Fatal(err)
	}
	path := root + "/boot/renamed"
	images := map[string][]byte{"amd64": bzImage("6.1.0-own"), "arm64": armImage("6.1.0-own")}
	if got := Describe(path, openImage(t, path, images[runtime.GOARCH])).Modules; got != modules {
		t.Errorf("got %q, want %q", got, modules)
	}
}

func TestReleaseOfAVmlinux(t *testing.T) {
	const content = "\x00.rodata\x00Linux version 7.0.0-mk2 (builder@example.org)"
	var file struct {
		elf.Header64
		Sections [2]elf.Section64
	}
	copy(file.Ident[:], elf.ELFMAG+"\x02\x01\x01") // 64 bits, little-endian, version 1
	file.Type = uint16(elf.ET_EXEC)
	file.Machine = uint16(elf.EM_X86_64)
	file.Version = 1
	file.Shoff = 64
	file.Shentsize = 64
	file.Shnum = 2
	file.Shstrndx = 1 // the one section has its own name too
	file.Sections[1] = elf.Section64{Name: 1, Type: uint32(elf.SHT_STRTAB), Off: 3 * 64, Size: uint64(len(content))}
	image, err := binary.Append(nil, binary.LittleEndian, file)
	if err != nil {
		t.Fatal(err)
	}
	path := t.TempDir() + "/vmlinux"
	if got := platforms["amd64"].releaseOf(path, openImage(t, path, append(image, content...))); got != "7.0.0-mk2" {
		t.Errorf("the release is %q", got)
	}
}
