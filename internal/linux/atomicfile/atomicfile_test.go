package atomicfile

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func wantContent(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || string(got) != want {
		t.Errorf("%s has %q, %v; want %q", path, got, err, want)
	}
}

func wantOneEntry(t *testing.T, dir string) {
	t.Helper()
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != 1 {
		t.Errorf("the directory has %v, %v; want one entry", entries, err)
	}
}

func TestWriteReplacesLinksAndLeftovers(t *testing.T) {
	defer unix.Umask(unix.Umask(0o077))
	dir := t.TempDir()
	path := filepath.Join(dir, "file")
	other := filepath.Join(t.TempDir(), "other")
	err := errors.Join(
		os.WriteFile(other, []byte("other"), 0o600),
		os.Symlink(other, path),
		os.Symlink(other, filepath.Join(dir, ".file.mknet-new")),
		Write(path, []byte("new"), 0o644),
	)
	if err != nil {
		t.Fatal(err)
	}
	wantContent(t, path, "new")
	wantContent(t, other, "other")
	wantOneEntry(t, dir)
	if info, err := os.Lstat(path); err != nil || info.Mode() != 0o644 {
		t.Errorf("got %v, %v; want a file with mode 0644", info, err)
	}
}

func TestFailedWriteLeavesNothing(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "directory")
	if err := os.Mkdir(path, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := Write(path, []byte("new"), 0o600); !errors.Is(err, unix.EISDIR) {
		t.Errorf("got %v, want EISDIR", err)
	}
	wantOneEntry(t, dir)
}

func TestOnlyInterruptedCallsAreRepeated(t *testing.T) {
	results := []error{unix.EINTR, unix.EINTR, unix.ENOSPC, nil}
	calls := 0
	err := retryInterrupted(func() error {
		calls++
		return results[calls-1]
	})
	if calls != 3 || !errors.Is(err, unix.ENOSPC) {
		t.Errorf("got %v after %d calls, want ENOSPC after 3", err, calls)
	}
}
