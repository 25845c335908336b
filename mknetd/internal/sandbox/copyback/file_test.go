package copyback

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/sandbox/fspath"
)

// A second writer meets each step of Sync, because it waits for a random part of the time that Sync takes.
func TestSyncLosesNoWriteOfTheHost(t *testing.T) {
	writers := []func(path string) error{
		func(path string) error { return os.WriteFile(path, []byte("user"), 0o600) },
		func(path string) error {
			return errors.Join(os.WriteFile(path+".new", []byte("user"), 0o600), os.Rename(path+".new", path))
		},
	}
	random := rand.New(rand.NewPCG(1, 2))
	for round := range 100 {
		f, hosts := newFile(t)
		written := make(chan error)
		time.AfterFunc(time.Duration(random.IntN(3000))*time.Microsecond, func() { written <- writers[round%2](hosts) })
		syncErr := f.Sync()
		must(t, <-written)
		if got := fspath.ReadSmall(hosts); got != "user" {
			t.Fatalf("round %d: the host has %q, and Sync has returned %v", round, got, syncErr)
		}
	}
}

func TestSyncWaitsForALock(t *testing.T) {
	f, hosts := newFile(t)
	lock, err := os.Open(hosts)
	must(t, err)
	must(t, unix.Flock(int(lock.Fd()), unix.LOCK_EX))
	if err := f.Sync(); !errors.Is(err, ErrBusy) {
		t.Errorf("beside a lock, Sync has returned %v", err)
	}
	lock.Close()
	must(t, f.Sync())
	if got := fspath.ReadSmall(hosts); got != "job" || len(fspath.Entries(filepath.Dir(hosts))) != 1 {
		t.Errorf("the host has %q among %v", got, fspath.Entries(filepath.Dir(hosts)))
	}
}

// newFile returns a file that the job has changed, and the path of the host's version.
func newFile(t *testing.T) (_ *File, hosts string) {
	host, err := os.Open(t.TempDir())
	must(t, err)
	t.Cleanup(func() { host.Close() })
	f := &File{Path: fspath.Resolved(t.TempDir()) + "/file", Host: host, Store: "/"}
	hosts = host.Name() + f.Path
	must(t, os.MkdirAll(filepath.Dir(hosts), 0o700))
	must(t, os.WriteFile(hosts, []byte("old"), 0o600))
	must(t, os.WriteFile(f.Path, []byte("old"), 0o600))
	must(t, f.Start())
	must(t, os.WriteFile(f.Path, []byte("job"), 0o600))
	return f, hosts
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
