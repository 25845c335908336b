package stats

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

func TestServe(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	dir, gen := filepath.Join(t.TempDir(), "mk-shim"), endpoint.NewGeneration()
	if _, err := Read(ctx, dir, gen); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("no shim: got %v, want fs.ErrNotExist", err)
	}
	if got, err := List(dir); err != nil || len(got) != 0 {
		t.Errorf("List without a folder: %v, %v", got, err)
	}
	n := 0
	stop, err := Serve(ctx, dir, gen, func() any { n++; return map[string]int{"n": n} })
	if err != nil {
		t.Fatal(err)
	}
	// A client that connects and reads nothing does not block others.
	idle, err := net.Dial("unix", path(dir, gen))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = idle.Close() }()
	for range 2 {
		if b, err := Read(ctx, dir, gen); err != nil || !strings.Contains(string(b), `"n":`) {
			t.Errorf("Read: %s, %v", b, err)
		}
	}
	if got, err := List(dir); err != nil || len(got) != 1 || got[0] != gen {
		t.Errorf("List: %v, %v", got, err)
	}
	for p, mode := range map[string]os.FileMode{dir: fs.ModeDir | 0o700, path(dir, gen): fs.ModeSocket | 0o600} {
		if info, err := os.Stat(p); err != nil || info.Mode() != mode {
			t.Errorf("%s: %v, %v; want %v", p, info.Mode(), err, mode)
		}
	}
	// A second shim keeps the first one's socket, and removes the socket of a killed shim.
	killed := endpoint.NewGeneration()
	stale, err := net.ListenUnix("unix", &net.UnixAddr{Name: path(dir, killed), Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	stale.SetUnlinkOnClose(false)
	if err := stale.Close(); err != nil {
		t.Fatal(err)
	}
	second, err := Serve(ctx, dir, endpoint.NewGeneration(), func() any { return nil })
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(path(dir, killed)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the killed shim's socket is left: %v", err)
	}
	second()
	if _, err := Read(ctx, dir, gen); err != nil {
		t.Errorf("after a second one has ended: %v", err)
	}
	// A successor gets the socket, and keeps it when the first shim ends.
	successor, err := Serve(ctx, dir, gen, func() any { return "successor" })
	if err != nil {
		t.Fatal(err)
	}
	stop()
	if b, err := Read(ctx, dir, gen); err != nil || !strings.Contains(string(b), "successor") {
		t.Errorf("after the first shim has ended: %s, %v", b, err)
	}
	successor()
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left in the folder: %v, %v", left, err)
	}
}

// A shim that ran out of descriptors answers again later.
func TestServesAgainAfterExhaustion(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	dir, gen := filepath.Join(t.TempDir(), "mk-shim"), endpoint.NewGeneration()
	// The first answer uses up the descriptors, because a running accept already has its own.
	exhausted := make(chan func(), 1)
	connected, connect := context.WithCancel(ctx)
	defer connect()
	stop, err := Serve(ctx, dir, gen, sync.OnceValue(func() any {
		<-connected.Done()
		exhausted <- netlab.Exhaust(t, 0)
		return "here"
	}))
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	var last net.Conn
	for range 2 {
		if last, err = dial(ctx, dir, gen); err != nil {
			t.Fatal(err)
		}
		defer last.Close()
	}
	connect()
	restore := <-exhausted
	_ = last.SetReadDeadline(time.Now().Add(3 * acceptWait))
	n, err := last.Read(make([]byte, 1))
	restore()
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("without a descriptor: got %d bytes and %v, want no answer", n, err)
	}
	if b, err := Read(ctx, dir, gen); err != nil || !strings.Contains(string(b), "here") {
		t.Errorf("with descriptors again: %s, %v", b, err)
	}
}

func TestNewShimDoesNotWakeOthers(t *testing.T) {
	dir := t.TempDir() + "/mk-shim"
	gen := endpoint.NewGeneration()
	asked := 0
	for _, g := range []endpoint.Generation{gen, endpoint.NewGeneration()} {
		stop, err := Serve(t.Context(), dir, g, func() any { asked++; return asked })
		if err != nil {
			t.Fatal(err)
		}
		defer stop()
	}
	if got, err := Read(t.Context(), dir, gen); err != nil || strings.TrimSpace(string(got)) != "1" {
		t.Errorf("the first shim has answered %s times, want once (%v)", got, err)
	}
}
