package preset

import (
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
	if got := FindModules(path, openImage(t, path, images[runtime.GOARCH])); got != modules {
		t.Errorf("got %q, want %q", got, modules)
	}
}
