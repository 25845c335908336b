package engine

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"mknet/mknetd/internal/config"
	"mknet/spec/api"
	"mknet/spec/delqueue"
	"mknet/spec/endpoint"
)

// deferredEntry returns a queued DEL for the daemon on this socket.
func deferredEntry(socket string) delqueue.Entry {
	return delqueue.Entry{
		Attachment: endpoint.Attachment{Network: "n", ContainerID: "c", IfName: "eth0"},
		Generation: endpoint.NewGeneration(),
		BootID:     "00000000-0000-4000-8000-000000000000",
		Daemon:     "unix://" + socket,
		QueuedAt:   time.Now().Add(-time.Hour),
	}
}

// While hundreds of DELs are waiting, mknetd refuses ADDs.
func TestDeferredDelsGoFirst(t *testing.T) {
	e := &Engine{}
	e.deferredDels.Store(maxDeferred)
	if err := e.tooManyDeferred(); err != nil {
		t.Error(err)
	}
	e.deferredDels.Add(1)
	if err := e.tooManyDeferred(); api.CodeOf(err) != api.Unavailable {
		t.Errorf("with %d waiting: %v", maxDeferred+1, err)
	}
}

// If the socket's folder was missing when mk-cni queued the DEL, the entry has the path
// as it was configured.
func TestDeferredDelFindsItsSocket(t *testing.T) {
	dir := t.TempDir()
	if err := errors.Join(os.MkdirAll(dir+"/run/mknet", 0o755), os.Symlink("run", dir+"/varrun")); err != nil {
		t.Fatal(err)
	}
	real := dir + "/run/mknet/mknetd.sock"
	linked := dir + "/varrun/mknet/mknetd.sock"
	for _, ours := range []string{real, linked} {
		e := &Engine{cfg: Config{Config: config.Config{Socket: ours}}}
		for _, theirs := range []string{real, linked} {
			if !e.meantForUs(deferredEntry(theirs)) {
				t.Errorf("mknetd at %s: a DEL for %s is not its own", ours, theirs)
			}
		}
		if e.meantForUs(deferredEntry(dir + "/run/mknetd.sock")) {
			t.Errorf("mknetd at %s takes another's DEL", ours)
		}
	}
}

// Old unfinished files of a killed mk-cni are removed.
func TestHalfWrittenDeferredDelsAreSwept(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "queue")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	old := filepath.Join(dir, ".tmp-OLD")
	fresh := filepath.Join(dir, ".tmp-FRESH")
	for _, f := range []string{old, fresh} {
		if err := os.WriteFile(f, []byte("{"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	hourAgo := time.Now().Add(-time.Hour)
	if err := os.Chtimes(old, hourAgo, hourAgo); err != nil {
		t.Fatal(err)
	}
	e := &Engine{cfg: Config{DeferredDir: dir}}
	if err := e.doDeferred(t.Context(), func(delqueue.Entry) bool { return true }); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(old); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the old one is left: %v", err)
	}
	if _, err := os.Stat(fresh); err != nil {
		t.Errorf("the fresh one, which may still be written: %v", err)
	}
}
