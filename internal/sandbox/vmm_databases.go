package sandbox

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/sandbox/fspath"
)

// Each user of an SQLite database in WAL mode holds a read lock on the shared bytes of the database. The first one cuts
// the index short, and the last one deletes the index and the log. See https://sqlite.org/walformat.html.
const (
	indexSuffix     = "-shm"
	logSuffix       = "-wal"
	emptyIndexBytes = 3
	firstSharedByte = 1<<30 + 2
	sharedBytes     = 510
)

const (
	// deletedSuffix ends the path of a deleted file in /proc.
	deletedSuffix = " (deleted)"
	// releasePeriod is the longest time for which a database stays locked after the job has closed it.
	releasePeriod = 200 * time.Millisecond
	// maxDatabaseWarnings spares the user a line for each database of a test suite.
	maxDatabaseWarnings = 3
)

// databases gives an SQLite database in WAL mode to one kernel at a time, and warns of write-ahead logs. A child's
// locks stay in its kernel. So a mere reader on one side would delete the log that the other side still writes.
type databases struct {
	shared []string
	user   *syscall.Credential

	mu             sync.Mutex
	locked         map[fspath.Inode]*os.File
	uses, refusals fewWarnings
}

// fewWarnings has the warnings of one kind that the user has got.
type fewWarnings []string

func (w *fewWarnings) add(text string) {
	if len(*w) < maxDatabaseWarnings && !slices.Contains(*w, text) {
		*w = append(*w, text)
		warn(text)
	}
}

// check looks at a call by which a file server cuts or syncs a file. An error refuses the call.
func (d *databases) check(c *call) error {
	const reason = "because two kernels cannot share a write-ahead log"
	opensIndex := c.name() == "ftruncate" && c.args[1] == emptyIndexBytes
	d.mu.Lock()
	defer d.mu.Unlock()
	link := fmt.Sprintf("/proc/%d/fd/%d", c.thread, int32(c.args[0]))
	path, err := os.Readlink(link)
	if opensIndex {
		path = strings.TrimSuffix(path, deletedSuffix)
	}
	if errors.Is(err, os.ErrPermission) && opensIndex {
		d.uses.add("the job seems to use a database with a write-ahead log, and root may not trace processes here. " +
			"If a program outside opens it, rows can get lost")
	}
	database, found := databaseOf(path)
	if !found || !fspath.WithinAny(path, d.shared) {
		return nil
	}
	if path == database+indexSuffix || path == database+logSuffix {
		err := d.lock(database)
		if errors.Is(err, unix.EAGAIN) || opensIndex && hasDeletedFiles(link, database) {
			d.refusals.add(fmt.Sprintf("the job cannot use the database %q beside a program outside, %s", database, reason))
			return unix.EBUSY
		}
	}
	d.uses.add(fmt.Sprintf("the job uses the database %q. Do not open it outside meanwhile, %s", database, reason))
	return nil
}

// hasDeletedFiles reports whether a program outside has deleted the log or the index that a server has open. SQLite
// opens both before we can lock the database. index is the server's descriptor in /proc.
func hasDeletedFiles(index, database string) bool {
	if path, _ := os.Readlink(index); strings.HasSuffix(path, deletedSuffix) {
		return true
	}
	hasDeletedLog := false
	links, _ := filepath.Glob(filepath.Dir(index) + "/*") // the pattern is valid
	for _, link := range links {
		path, _ := os.Readlink(link) // the server may have closed it
		switch path {
		case database + deletedSuffix: // the job has replaced the whole database, and has left a connection open
			return false
		case database + logSuffix + deletedSuffix:
			info, err := os.Lstat(link)
			isOpen := err == nil && info.Mode().Perm() != 0 // else it is an O_PATH, for the child's cache
			hasDeletedLog = hasDeletedLog || isOpen
		}
	}
	return hasDeletedLog
}

// databaseOf returns the database that a log or an index belongs to. It knows SQLite, DuckDB and PostgreSQL.
func databaseOf(path string) (database string, found bool) {
	for _, suffix := range []string{indexSuffix, logSuffix, ".wal"} {
		if database, found := strings.CutSuffix(path, suffix); found {
			return database, fspath.Exists(database)
		}
	}
	database, _, found = strings.Cut(path, "/pg_wal/")
	return database, found
}

// lock keeps other kernels from a database while its log is open. It returns EAGAIN if one of them uses the database.
func (d *databases) lock(database string) error {
	file, err := d.open(database)
	if err != nil {
		return err
	}
	lock := unix.Flock_t{Type: unix.F_WRLCK, Start: firstSharedByte, Len: sharedBytes}
	err = unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &lock)
	if err != nil {
		// The refused program keeps the log open, and may try again. So the other side must not delete that log.
		lock.Type = unix.F_RDLCK
		_ = unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &lock) // it fails beside another child
	}
	return err
}

// open returns the file for our lock on a database.
func (d *databases) open(database string) (file *os.File, err error) {
	var s unix.Stat_t
	if unix.Lstat(database, &s) != nil || s.Mode&unix.S_IFMT != unix.S_IFREG {
		return nil, os.ErrNotExist
	}
	id := fspath.Inode{Device: s.Dev, Number: s.Ino}
	if known := d.locked[id]; known != nil {
		return known, nil
	}
	err = asUser(d.user, func() (err error) {
		file, err = fspath.Open(unix.AT_FDCWD, database, unix.O_RDWR|unix.O_NONBLOCK)
		return err
	})
	if err != nil {
		return nil, err
	}
	if len(d.locked) == 0 {
		time.AfterFunc(releasePeriod, d.releaseClosed)
	}
	d.locked[id] = file
	return file, nil
}

// releaseClosed unlocks the databases that have no open log. It repeats itself while others are locked.
func (d *databases) releaseClosed() {
	d.mu.Lock()
	defer d.mu.Unlock()
	_ = asUser(d.user, func() error { // after an error, the next round tries again
		for id, file := range d.locked {
			path, _ := os.Readlink(fspath.Of(file)) // the job may have renamed or deleted it
			if !mayHaveWriter(path + logSuffix) {
				file.Close()
				delete(d.locked, id)
			}
		}
		return nil
	})
	if len(d.locked) > 0 {
		time.AfterFunc(releasePeriod, d.releaseClosed)
	}
}

// mayHaveWriter asks for a lease, which the kernel refuses if a file is open for writing.
func mayHaveWriter(path string) bool {
	file, err := fspath.Open(unix.AT_FDCWD, path, unix.O_RDONLY|unix.O_NONBLOCK)
	if err != nil {
		return !errors.Is(err, os.ErrNotExist)
	}
	defer file.Close()
	_, err = unix.FcntlInt(file.Fd(), unix.F_SETLEASE, unix.F_RDLCK)
	return err != nil
}
