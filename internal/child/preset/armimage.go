package preset

import (
	"bytes"
	"compress/gzip"
	"debug/elf"
	"debug/pe"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sys/unix"

	"mknet/internal/text/lazyre"
)

// The headers of an Image (Documentation/arch/arm64/booting.rst), and of the EFI program that can hold a compressed
// one (drivers/firmware/efi/libstub/zboot-header.S).
const (
	armHeaderBytes = 64
	armMagicAt     = 56
	zbootMagicAt   = 4
	zbootOffsetAt  = 8
	zbootSizeAt    = 12
	zbootMethodAt  = 24
)

// maxImageBytes is several times the size of a distribution's kernel. Root unpacks a user's file, so it needs a limit.
const maxImageBytes = 256 << 20

// banner matches linux_banner (init/version-timestamp.c). The header of an Image has no release.
var banner = lazyre.New(`Linux version (\d[!-~]*) \(`)

// readARMImage reads a vmlinux, or an Image that may be compressed. Unlike a bzImage, a compressed Image cannot unpack
// itself without firmware, and each release of QEMU unpacks other formats.
func readARMImage(file *io.SectionReader) (kernelImage, error) {
	if image, err := readVmlinux(file, elf.EM_AARCH64); err == nil {
		return image, nil
	}
	content, err := unwrapImage(file)
	if err != nil {
		return kernelImage{}, err
	}
	if !isARMImage(content) {
		return kernelImage{}, errNoKernel
	}
	image := kernelImage{unpacked: content}
	if match := banner().FindSubmatch(content); match != nil {
		image.release = string(match[1])
	}
	return image, nil
}

func isARMImage(content []byte) bool {
	return len(content) >= armHeaderBytes && bytes.HasPrefix(content[armMagicAt:], []byte("ARM\x64"))
}

// unwrapImage returns the content of a file without its EFI wrappers and its compression.
func unwrapImage(file *io.SectionReader) ([]byte, error) {
	file, err := kernelOfEFIProgram(file)
	if err != nil {
		return nil, err
	}
	head := readHead(file, armHeaderBytes)
	switch {
	case isARMImage(head):
		return readLimited(file)
	case bytes.HasPrefix(head, []byte("\x1f\x8b")):
		return decompress("gzip", file)
	case bytes.HasPrefix(head[zbootMagicAt:], []byte("zimg")):
		offset := int64(binary.LittleEndian.Uint32(head[zbootOffsetAt:]))
		size := int64(binary.LittleEndian.Uint32(head[zbootSizeAt:]))
		return decompress(unix.ByteSliceToString(head[zbootMethodAt:armMagicAt]), io.NewSectionReader(file, offset, size))
	}
	if _, err := readX86Image(file); err == nil || file.Size() == 0 {
		return nil, errNoKernel
	}
	return nil, ErrUnknownFormat
}

// kernelOfEFIProgram returns the section .linux of a unified kernel image, and any other file as it is. Most Images
// are EFI programs too, and only their table of sections shows whether they are whole.
func kernelOfEFIProgram(file *io.SectionReader) (*io.SectionReader, error) {
	program, _ := pe.NewFile(file) // nil for other formats
	if program == nil {
		return file, nil
	}
	var end int64
	for _, section := range program.Sections {
		end = max(end, int64(section.Offset)+int64(section.Size))
	}
	if err := checkSize(file, end); err != nil {
		return nil, err
	}
	if linux := program.Section(".linux"); linux != nil {
		return io.NewSectionReader(file, int64(linux.Offset), int64(linux.Size)), nil
	}
	return file, nil
}

func decompress(method string, packed io.Reader) ([]byte, error) {
	switch method {
	case "gzip":
		reader, err := gzip.NewReader(packed)
		if err != nil {
			return nil, damagedError(err)
		}
		reader.Multistream(false) // padding or a signature may follow
		return readLimited(reader)
	case "zstd", "zstd22":
		reader, err := zstd.NewReader(packed, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxImageBytes))
		if err != nil {
			return nil, damagedError(err)
		}
		defer reader.Close()
		return readLimited(reader)
	}
	return nil, fmt.Errorf("%w: it is compressed with %q", ErrUnknownFormat, method)
}

func readLimited(image io.Reader) ([]byte, error) {
	content, err := io.ReadAll(io.LimitReader(image, maxImageBytes+1))
	// Some kernels count the unpacked size, which follows the zstd frame, as a part of the payload.
	if err != nil && !errors.Is(err, zstd.ErrMagicMismatch) {
		return nil, damagedError(err)
	}
	if len(content) > maxImageBytes {
		return nil, fmt.Errorf("has more than %d MiB\n  -> name a smaller kernel", maxImageBytes>>20)
	}
	return content, nil
}

func damagedError(cause error) error {
	return fmt.Errorf("is cut short or damaged: %w\n  -> install or copy it again", cause)
}
