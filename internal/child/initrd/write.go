package initrd

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/klauspost/pgzip"
	"golang.org/x/sys/unix"
)

// Write writes the archive. Equal files give equal bytes: it has no inode numbers of the host, and
// not the present time. If out is a file that already has an initramfs, the kernel will unpack both.
// After an error, such a file is as it was.
func (a *Archive) Write(out io.Writer) error {
	file, start := position(out)
	err := a.writeAt(out, start)
	if err == nil {
		return nil
	}
	if file != nil {
		err = errors.Join(err, file.Truncate(start))
	}
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) || errors.Is(err, unix.EFBIG) {
		return fmt.Errorf("%w\n  -> free some space, or write the archive to another disk", err)
	}
	return err
}

// position returns the offset of the next write, if out is a regular file that the write extends.
func position(out io.Writer) (*os.File, int64) {
	file, ok := out.(*os.File)
	if !ok {
		return nil, 0
	}
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return nil, 0
	}
	// After a shell's >>, the offset is 0 until the first write.
	flags, _ := unix.FcntlInt(file.Fd(), unix.F_GETFL, 0)
	offset, _ := file.Seek(0, io.SeekCurrent)
	if flags&unix.O_APPEND == 0 && offset != info.Size() {
		return nil, 0
	}
	return file, info.Size()
}

func (a *Archive) writeAt(out io.Writer, start int64) error {
	buffer := bufio.NewWriterSize(out, 1<<16)
	if start > 0 {
		// The kernel skips zeros between archives, and takes an uncompressed one only at a multiple
		// of 4 (unpack_to_rootfs in init/initramfs.c). LZ4 has no end mark but four zeros.
		_, _ = buffer.Write(make([]byte, 4+padding(start))) // Flush returns the error
	}
	if !a.options.Append {
		if err := writeNewc(buffer, a.tree.entries); err != nil {
			return err
		}
		return buffer.Flush()
	}
	// More kernels unpack gzip than zstd. The default level saves a seventh of the size, and takes three times as long.
	compressor, _ := pgzip.NewWriterLevel(buffer, pgzip.BestSpeed) // the level is valid
	err := writeNewc(compressor, a.tree.entries)
	// Close also follows an error, because it waits for the goroutine that writes to out.
	if err := cmp.Or(err, compressor.Close()); err != nil {
		return err
	}
	return buffer.Flush()
}

func padding(length int64) int64 { return -length & 3 }

const trailer = "TRAILER!!!"

// writeNewc writes the format of the kernel's Documentation/driver-api/early-userspace/buffer-format.rst.
func writeNewc(out io.Writer, entries []*entry) error {
	links := map[inode]int{}
	for _, e := range entries {
		links[e.inode]++
	}
	numbers := map[inode]int{}
	for i, e := range entries {
		h := header{
			entry:  *e,
			name:   archiveName(e),
			number: i + 1,
			links:  1,
		}
		if e.inode != (inode{}) {
			h.links = links[e.inode]
			if first, ok := numbers[e.inode]; ok {
				h.number = first
				h.size = 0 // the first link has the content
			}
			numbers[e.inode] = h.number
		}
		if err := h.write(out); err != nil {
			return err
		}
	}
	return header{name: trailer, links: 1}.write(out)
}

func archiveName(e *entry) string {
	name := e.path[1:]
	switch {
	case e.isDirectory():
		// The kernel removes a file of another type that has an entry's name (clean_path). With the
		// slash it follows a link of an earlier archive, such as /bin -> usr/bin, which then stays.
		return name + "/"
	case name == trailer:
		return "./" + name
	}
	return name
}

// header is an entry with the fields that depend on the other entries.
type header struct {
	entry
	name          string
	number, links int
}

// write writes the header and the content.
func (h header) write(out io.Writer) error {
	const unused = 0 // the file system's device, checksum
	text := fmt.Appendf(nil, "070701%08X%08X%08X%08X%08X%08X%08X%08X%08X%08X%08X%08X%08X%s\x00",
		h.number, h.mode, h.uid, h.gid, h.links, h.mtime, h.size, unused, unused,
		unix.Major(h.device), unix.Minor(h.device), len(h.name)+1, unused, h.name)
	text = append(text, make([]byte, padding(int64(len(text))))...)
	if _, err := out.Write(append(text, h.data...)); err != nil {
		return err
	}
	if h.source != "" && h.size > 0 {
		if err := copyFile(out, h.source, h.size); err != nil {
			return err
		}
	}
	_, err := out.Write(make([]byte, padding(h.size)))
	return err
}

func copyFile(out io.Writer, path string, size int64) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	copied, err := io.Copy(out, io.LimitReader(file, size+1))
	if err == nil && copied != size {
		return fmt.Errorf("%q changed while it was read\n  -> try again when nothing writes to it", path)
	}
	return err
}
