package initrd

import (
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// entry is a file of any type in the archive.
type entry struct {
	path     string // absolute and clean; it may lead through a link to a directory
	mode     uint32 // type and permissions, as in stat(2)
	uid, gid uint32
	mtime    uint32 // seconds since 1970
	device   uint64
	size     int64
	data     []byte // the content or the link's target, unless there is a source
	source   string // the host's file with the content
	inode    inode  // set if hard links share the content
	placed   bool   // the user chose the path, so no file of the host replaces it
}

type inode struct{ device, number uint64 }

func (e *entry) isDirectory() bool { return e.mode&unix.S_IFMT == unix.S_IFDIR }
func (e *entry) isLink() bool      { return e.mode&unix.S_IFMT == unix.S_IFLNK }

func (e *entry) copyAttributes(from *entry) {
	e.mode = from.mode
	e.uid = from.uid
	e.gid = from.gid
	e.mtime = from.mtime
}

func dataEntry(path string, data []byte) *entry {
	return &entry{
		path: path,
		mode: unix.S_IFREG | 0o644,
		size: int64(len(data)),
		data: data,
	}
}

func directoryEntry(path string) *entry { return &entry{path: path, mode: unix.S_IFDIR | 0o755} }

func linkEntry(path, target string) *entry {
	return &entry{
		path: path,
		mode: unix.S_IFLNK | 0o777,
		size: int64(len(target)),
		data: []byte(target),
	}
}

// hostEntry returns an entry with the type, mode, owner, time and content of source. It follows links.
func hostEntry(path, source string) (*entry, error) {
	info, err := os.Stat(source)
	if err != nil {
		return nil, err
	}
	stat := info.Sys().(*syscall.Stat_t)
	e := &entry{
		path:   path,
		mode:   stat.Mode,
		device: stat.Rdev,
	}
	e.keepOwnerAndTime(stat, os.Geteuid(), os.Getegid())
	if !info.Mode().IsRegular() {
		return e, nil
	}
	if info.Size() > math.MaxUint32 {
		return nil, fmt.Errorf("%q has 4 GiB or more, which an initramfs cannot hold\n  -> give it to the child on a disk", source)
	}
	file, err := os.Open(source)
	if err != nil {
		return nil, err
	}
	file.Close()
	e.source = source
	e.size = info.Size()
	return e, nil
}

// hostLink returns an entry for the symbolic link source.
func hostLink(path, source string) (*entry, error) {
	var stat syscall.Stat_t
	if err := syscall.Lstat(source, &stat); err != nil {
		return nil, &fs.PathError{Op: "lstat", Path: source, Err: err}
	}
	target, err := os.Readlink(source)
	e := linkEntry(path, target)
	e.keepOwnerAndTime(&stat, os.Geteuid(), os.Getegid())
	return e, err
}

// keepOwnerAndTime takes both from a file of the host. The files of the user who makes the archive
// go to root, because the command runs as root: git and ssh refuse the files of another user, and a
// service with the same number in the child could change root's programs.
func (e *entry) keepOwnerAndTime(stat *syscall.Stat_t, makerUID, makerGID int) {
	e.mtime = uint32(min(max(int64(stat.Mtim.Sec), 0), math.MaxUint32)) //nolint:unconvert // 32 bits on some CPUs
	e.uid = stat.Uid
	e.gid = stat.Gid
	var lost uint32
	if e.uid != 0 && e.uid == uint32(makerUID) {
		e.uid = 0
		lost |= unix.S_ISUID
	}
	if e.gid != 0 && e.gid == uint32(makerGID) {
		e.gid = 0
		lost |= unix.S_ISGID
	}
	// A program that becomes another user on the host must not become root in the child.
	if !e.isDirectory() {
		e.mode &^= lost
	}
}

// tree has the entries in the order in which the kernel must create them.
type tree struct {
	entries []*entry
	byPath  map[string]*entry // by the path without links to directories
	written map[string]bool   // the paths of entries
}

// maxLinks is the kernel's MAXSYMLINKS.
const maxLinks = 40

// resolve follows the tree's links in path, as the child will.
func (t *tree) resolve(path string) string {
	if e := t.byPath[path]; e != nil && !e.isLink() {
		return path
	}
	resolved := "/"
	rest := strings.Split(path, "/")
	for links := 0; len(rest) > 0; {
		next := filepath.Join(resolved, rest[0])
		rest = rest[1:]
		e := t.byPath[next]
		if e == nil || !e.isLink() || links == maxLinks {
			resolved = next
			continue
		}
		links++
		rest = append(strings.Split(string(e.data), "/"), rest...)
		if e.data[0] == '/' {
			resolved = "/"
		}
	}
	return resolved
}

// key follows all links but one at the end of path.
func (t *tree) key(path string) string {
	return filepath.Join(t.resolve(filepath.Dir(path)), filepath.Base(path))
}

// find returns the entry that the child gets if it opens path, or nil.
func (t *tree) find(path string) *entry { return t.byPath[t.resolve(path)] }

// put adds an entry after its missing parents. A directory may come several times, and a file of
// the host by several paths.
func (t *tree) put(e *entry) error {
	if len(e.path) >= unix.PathMax-1 {
		return fmt.Errorf("%q: %w", e.path, unix.ENAMETOOLONG)
	}
	if e.path == "/" && e.isDirectory() {
		return nil
	}
	if err := t.putParent(e.path); err != nil {
		return err
	}
	key := t.key(e.path)
	if old := t.byPath[key]; old != nil {
		leadsTo := t.find(key)
		switch {
		case e.isDirectory() && leadsTo != nil && leadsTo.isDirectory():
			if e.placed && !leadsTo.placed && !slices.Contains(reserved, key) { // it was only a parent so far
				leadsTo.copyAttributes(e)
			}
		case old.placed && !e.placed && !e.isDirectory():
			return nil
		case e.placed, old.mode&unix.S_IFMT != e.mode&unix.S_IFMT:
			return fmt.Errorf("the archive has two files for %q\n  -> choose another TARGET in --add PATH=TARGET", e.path)
		}
		if !t.written[e.path] && old.isLink() == e.isLink() {
			t.append(e)
		}
		return nil
	}
	if t.byPath == nil {
		t.byPath = map[string]*entry{}
		t.written = map[string]bool{}
	}
	t.byPath[key] = e
	t.append(e)
	return nil
}

func (t *tree) append(e *entry) {
	t.written[e.path] = true
	t.entries = append(t.entries, e)
}

func (t *tree) putParent(path string) error {
	dir := filepath.Dir(path)
	if dir == "/" && path != "/" {
		return nil
	}
	parent := t.find(dir)
	switch {
	case parent != nil && parent.isDirectory():
		return nil
	case parent != nil || path == "/":
		return fmt.Errorf("%q cannot be both a file and a directory\n  -> choose another TARGET in --add PATH=TARGET", dir)
	}
	parent = directoryEntry(dir)
	if dir == "/tmp" {
		parent.mode |= unix.S_ISVTX | 0o777 // the kernel also sets it on the directory of an earlier archive
	}
	return t.put(parent)
}

// isSpecial reports whether a file is a device, a pipe or a socket.
func isSpecial(info fs.FileInfo) bool { return !info.IsDir() && !info.Mode().IsRegular() }
