package preset

import (
	"cmp"
	"debug/elf"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
)

// kernelImage is the result of reading a kernel's file.
type kernelImage struct {
	release  string // empty if the format does not tell it
	unpacked []byte // nil if launchers take the file as it is
}

var errNoKernel = errors.New("no kernel")

// ErrUnknownFormat means that CheckImage cannot read a kernel for arm64. A launcher or its firmware may still boot
// it, so warn and go on.
var ErrUnknownFormat = errors.New("has a format that mknetd cannot unpack")

// CheckImage refuses a file that is no whole kernel. A launcher's own message would not name that cause.
func CheckImage(path string, file *os.File) error {
	_, err := platforms[runtime.GOARCH].inspect(path, file)
	return err
}

// UnpackImage rewrites a private copy of a kernel in the format that each launcher boots.
func UnpackImage(private *os.File) error { return platforms[runtime.GOARCH].unpack(private) }

func (p platform) unpack(private *os.File) error {
	image, err := p.inspect(private.Name(), private)
	if errors.Is(err, ErrUnknownFormat) {
		return nil
	}
	if err != nil || image.unpacked == nil {
		return err
	}
	if _, err := private.WriteAt(image.unpacked, 0); err != nil {
		return err
	}
	return private.Truncate(int64(len(image.unpacked)))
}

// inspect reads a kernel's file. The zero platform takes any file, because `child run` works on all architectures.
func (p platform) inspect(path string, file *os.File) (kernelImage, error) {
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return kernelImage{}, fmt.Errorf("%q is not a regular file", path)
	}
	if p.readImage == nil {
		return kernelImage{}, nil
	}
	image, err := p.readImage(io.NewSectionReader(file, 0, info.Size()))
	if errors.Is(err, errNoKernel) {
		return image, fmt.Errorf("%q is no kernel for %s\n  -> name %s", path, p.name, p.formats)
	}
	if err != nil {
		return image, fmt.Errorf("the kernel %q %w", path, err)
	}
	return image, nil
}

// releaseOf returns the release that a kernel's file contains, or else the one in its name.
func (p platform) releaseOf(path string, file *os.File) string {
	image, _ := p.inspect(path, file) // CheckImage reports a bad file
	_, named, _ := strings.Cut(filepath.Base(path), "-")
	_, release := filepath.Split(cmp.Or(image.release, named))
	return release
}

// readHead returns the start of a file, with zeros behind the end of a short one.
func readHead(file io.ReaderAt, bytes int) []byte {
	head := make([]byte, bytes)
	_, _ = file.ReadAt(head, 0) // zeros match no format
	return head
}

// readVmlinux reads an ELF kernel, which has its release in the banner.
func readVmlinux(file io.ReaderAt, machine elf.Machine) (image kernelImage, err error) {
	vmlinux, err := elf.NewFile(file)
	if err != nil || vmlinux.Type != elf.ET_EXEC || vmlinux.Machine != machine {
		return image, errNoKernel
	}
	if section := vmlinux.Section(".rodata"); section != nil {
		constants, _ := io.ReadAll(io.LimitReader(section.Open(), maxImageBytes)) // the file's name may have the release too
		if match := banner().FindSubmatch(constants); match != nil {
			image.release = string(match[1])
		}
	}
	return image, nil
}

func checkSize(file *io.SectionReader, least int64) error {
	if file.Size() < least {
		return fmt.Errorf("is cut short: it has %d of %d bytes", file.Size(), least)
	}
	return nil
}
