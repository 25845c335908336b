package preset

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"
)

// The header of a bzImage, see Documentation/arch/x86/boot.rst.
const (
	sectorBytes      = 512
	paragraphBytes   = 16
	setupSectorsAt   = 0x1f1
	paragraphsAt     = 0x1f4
	magicAt          = 0x202
	versionPointerAt = 0x20e
)

// bzHeader returns the start of a bzImage up to the end of its version, or nil for another file.
func bzHeader(image io.ReaderAt) []byte {
	head := make([]byte, sectorBytes+1<<16+unix.PathMax)
	_, _ = image.ReadAt(head, 0) // a short file leaves zeros
	if !bytes.HasPrefix(head[magicAt:], []byte("HdrS")) {
		return nil
	}
	return head
}

// CheckImage refuses a file that is no whole kernel. A launcher's own message would not name that cause.
func CheckImage(path string, image *os.File) error {
	info, err := image.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return fmt.Errorf("%q is not a regular file", path)
	}
	if head := bzHeader(image); head != nil {
		setup := (1 + int64(head[setupSectorsAt])) * sectorBytes
		// The header rounds its size up.
		least := setup + (int64(binary.LittleEndian.Uint32(head[paragraphsAt:]))-1)*paragraphBytes
		if info.Size() < least {
			return fmt.Errorf("the kernel %q is cut short: it has %d of %d bytes", path, info.Size(), least)
		}
		return nil
	}
	vmlinux, err := elf.NewFile(image)
	if runtime.GOARCH == "amd64" && (err != nil || vmlinux.Type != elf.ET_EXEC) {
		return fmt.Errorf("%q is no kernel for x86-64\n  -> name a vmlinuz, a bzImage or a vmlinux", path)
	}
	return nil
}

// releaseOf reads the release of a bzImage. Other kernels have only their name.
func releaseOf(path string, image io.ReaderAt) string {
	head := bzHeader(image)
	if head == nil {
		_, release, _ := strings.Cut(filepath.Base(path), "-")
		return release
	}
	version := head[sectorBytes+int(binary.LittleEndian.Uint16(head[versionPointerAt:])):]
	release, _, _ := bytes.Cut(version, []byte(" "))
	return filepath.Base(string(release))
}
