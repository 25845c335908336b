// Package rxcount is the file in which the shims of an endpoint count the packets that they send on to the child.
//
// mknetd bills that count, because the TUN's own counter includes the packets that a shim drops later. The shim counts
// in a shared mapping, so the count outlives a kill of the shim or of mknetd. mknetd never maps the file, because the
// shim's user could truncate it.
package rxcount

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Count is the content of the file, in the machine's byte order. A running shim keeps the file through an upgrade, so
// the layout cannot change.
type Count struct {
	Packets, Bytes uint64 // since the endpoint's ADD

	// If neither is set, mknetd must use the TUN's counter.
	ByShim    bool // the present shim has mapped the file
	ByReports bool // mknetd copies the reports of a shim without the mapping
	_         [6]byte

	// The part of the totals that those reports lack.
	EarlierPackets, EarlierBytes uint64
}

const fileBytes = int(unsafe.Sizeof(Count{}))

// Read returns the content of a file. A missing or damaged file has the zero Count.
func Read(path string) Count {
	file, err := os.Open(path)
	if err != nil {
		return Count{}
	}
	defer file.Close()
	// read(2) is not atomic, and a total never goes down again. So use the lower of two readings.
	var readings [2]Count
	for i := range readings {
		var content [fileBytes]byte
		n, _ := file.ReadAt(content[:], 0)
		if _, err := binary.Decode(content[:n], binary.NativeEndian, &readings[i]); err != nil {
			return Count{}
		}
	}
	count := readings[1]
	count.Packets = min(count.Packets, readings[0].Packets)
	count.Bytes = min(count.Bytes, readings[0].Bytes)
	return count
}

// Raise gives a file at least these totals, sets the other fields, and lets this user write it. It creates a missing
// file. It writes only after a change, so the totals that a shim has read from its mapping never disturb that shim.
func Raise(path string, to Count, uid int) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o711); err != nil {
		return err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	was := Read(path)
	to.Packets = max(to.Packets, was.Packets)
	to.Bytes = max(to.Bytes, was.Bytes)
	if to != was || was == (Count{}) {
		err = binary.Write(file, binary.NativeEndian, to)
	}
	return errors.Join(err, file.Chown(uid, -1), file.Close())
}

// Mapping is a shim's view of the file.
type Mapping struct {
	Packets, Bytes atomic.Uint64
	ByShim         atomic.Bool
}

// Map maps a file that Raise has made. Call unmap after the last use.
func Map(path string) (m *Mapping, unmap func(), err error) {
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return nil, nil, err
	}
	defer file.Close()
	memory, err := unix.Mmap(int(file.Fd()), 0, fileBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, nil, os.NewSyscallError("mmap", err)
	}
	return (*Mapping)(unsafe.Pointer(&memory[0])), func() { _ = unix.Munmap(memory) }, nil
}
