package api

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/prometheus/procfs"
)

// A caller chooses its name, and must not shift the fields after it.
func TestCallersWithOddNames(t *testing.T) {
	sleep, err := exec.LookPath("sleep")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"mk-cni", "a b", ") S 1 2 (3) 4", "(("} {
		path := filepath.Join(t.TempDir(), name)
		if err := os.Symlink(sleep, path); err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command(path, "600")
		cmd.Args[0] = "sleep"
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
		proc, err := procfs.NewProc(cmd.Process.Pid)
		if err != nil {
			t.Fatal(err)
		}
		// exec sets the name after Start has returned.
		var want procfs.ProcStat
		for want.Comm != name {
			if want, err = proc.Stat(); err != nil {
				t.Fatal(err)
			}
		}
		if start, comm, err := describe(proc.PID); err != nil || start != want.Starttime || comm != name {
			t.Errorf("got %d, %q, %v; want %d, %q", start, comm, err, want.Starttime, name)
		}
	}
}
