package preset

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"io"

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

// readX86Image reads a bzImage or a vmlinux.
func readX86Image(file *io.SectionReader) (kernelImage, error) {
	head := readHead(file, sectorBytes+1<<16+unix.PathMax) // up to the end of the version
	if !bytes.HasPrefix(head[magicAt:], []byte("HdrS")) {
		return readVmlinux(file, elf.EM_X86_64)
	}
	version := head[sectorBytes+int(binary.LittleEndian.Uint16(head[versionPointerAt:])):]
	release, _, _ := bytes.Cut(version, []byte(" "))
	setup := (1 + int64(head[setupSectorsAt])) * sectorBytes
	// The header rounds its size up.
	least := setup + (int64(binary.LittleEndian.Uint32(head[paragraphsAt:]))-1)*paragraphBytes
	return kernelImage{release: string(release)}, checkSize(file, least)
}
