package sandbox

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/sandbox/fspath"
)

// The users of an SQLite database in WAL mode share an index in a mapped file, and hold a read lock on one byte of it.
// A program that finds no such lock cuts the index short, and builds it again. A program that finds a write lock
// gives up. See https://sqlite.org/walformat.html.
const (
	indexSuffix     = "-shm"
	indexLockByte   = 128
	emptyIndexBytes = 3
)

// maxDatabaseWarnings spares the user a line for each database of a test suite.
const maxDatabaseWarnings = 3

// databases gives an SQLite database in WAL mode to one kernel at a time, and warns of write-ahead logs. A child's
// locks stay in its kernel. So a mere reader on one side would delete the log that the other side still writes.
type databases struct {
	shared []string

	mu      sync.Mutex
	indexes map[fspath.Inode]int // descriptors with our lock
	warned  []string
}

// check looks at a call by which a file server cuts or syncs a file. An error refuses the call.
func (d *databases) check(c *call) error {
	cutsIndex := c.name() == "ftruncate" && c.args[1] <= emptyIndexBytes
	d.mu.Lock()
	defer d.mu.Unlock()
	fd, err := c.takeDescriptor()
	if err != nil {
		if cutsIndex && c.args[1] == emptyIndexBytes {
			d.warnOnce("the job seems to use a database with a write-ahead log, and root may not trace processes here. " +
				"If a program outside opens it, rows can get lost")
		}
		return nil
	}
	defer unix.Close(fd)
	path, _ := os.Readlink(fmt.Sprint("/proc/self/fd/", fd)) // it fails only for a path that is too long for a database
	database, found := databaseOf(path)
	if !found || !fspath.WithinAny(path, d.shared) {
		return nil
	}
	if cutsIndex && strings.HasSuffix(path, indexSuffix) {
		err = d.lockIndex(fd)
	}
	if errors.Is(err, unix.EAGAIN) {
		d.warnOnce(fmt.Sprintf("the job cannot use the database %q while a program outside has it open, "+
			"because two kernels cannot share a write-ahead log", database))
		return unix.EBUSY
	}
	d.warnOnce(fmt.Sprintf("the job uses the database %q. Do not open it outside meanwhile, "+
		"because two kernels cannot share a write-ahead log", database))
	return nil
}

// databaseOf returns the database that a log or an index belongs to. It knows SQLite, DuckDB and PostgreSQL.
func databaseOf(path string) (database string, found bool) {
	for _, suffix := range []string{indexSuffix, "-wal", ".wal"} {
		if database, found := strings.CutSuffix(path, suffix); found {
			return database, fspath.Exists(database)
		}
	}
	database, _, found = strings.Cut(path, "/pg_wal/")
	return database, found
}

// lockIndex keeps other kernels from an index until the job ends. The last program that closes the database deletes
// that file, and so frees the database earlier.
func (d *databases) lockIndex(fd int) error {
	id, _ := inodeOf(fd)
	if _, isOurs := d.indexes[id]; isOurs {
		return nil
	}
	for old, held := range d.indexes {
		if _, isLinked := inodeOf(held); !isLinked {
			_ = unix.Close(held) // we have written nothing
			delete(d.indexes, old)
		}
	}
	lock := unix.Flock_t{Type: unix.F_WRLCK, Start: indexLockByte, Len: 1}
	if err := unix.FcntlFlock(uintptr(fd), unix.F_OFD_SETLK, &lock); err != nil {
		return err
	}
	held, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
	if err == nil {
		d.indexes[id] = held
	}
	return err
}

func (d *databases) warnOnce(text string) {
	if len(d.warned) < maxDatabaseWarnings && !slices.Contains(d.warned, text) {
		d.warned = append(d.warned, text)
		warn(text)
	}
}
