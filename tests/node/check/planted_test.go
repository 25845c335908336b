package check

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"mknet/tests/lab/kerf"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

const repository = "../../../"

// plantedSources returns the changed files by their paths. They have all bugs, and $PLANTED turns one on.
func plantedSources(t *testing.T) map[string]string {
	helpers, err := os.ReadFile("testdata/planted.go.txt")
	netlab.Must(t, err)
	files := map[string]string{}
	for _, b := range bugs {
		if b.code == "" {
			continue
		}
		if files[b.at.file] == "" {
			text, err := os.ReadFile(repository + b.at.file)
			netlab.Must(t, err)
			files[b.at.file] = string(text)
		}
		if n := strings.Count(files[b.at.file], b.at.text); n != 1 {
			t.Errorf("%s has %q %d times, not once", b.at.file, b.at.text, n)
		}
		code := fmt.Sprintf("if planted == %q { %s }\n", b.name, b.code)
		files[b.at.file] = strings.Replace(files[b.at.file], b.at.text, code+b.at.text, 1)
		dir := filepath.Dir(b.at.file)
		files[dir+"/planted.go"] = "package " + filepath.Base(dir) + "\n" + string(helpers)
	}
	return files
}

// buildPlanted builds the four programs from those files, and leaves the source as it is.
func buildPlanted(t *testing.T) node.Programs {
	dir := t.TempDir()
	replacements := map[string]string{}
	for path, text := range plantedSources(t) {
		replacements[path] = netlab.WriteFile(t, text)
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replacements})
	netlab.Must(t, err)
	// A build on a busy machine exceeds the time limit of netlab.Run.
	build := exec.CommandContext(t.Context(), "go", "build", "-C", repository, "-ldflags=-s", "-o", dir,
		"-overlay", netlab.WriteFile(t, string(overlay)), "./mk-cni", "./mknetd", "./mk-agent", "./shim")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	netlab.Must(t, os.Rename(dir+"/shim", dir+"/mk-shim"))
	return node.Programs{CNI: dir + "/mk-cni", Daemon: dir + "/mknetd", Shim: dir + "/mk-shim", Agent: dir + "/mk-agent"}
}

func TestEachStepHasABugThatFitsTheSource(t *testing.T) {
	plantedSources(t)
	for _, name := range stepNames {
		if !slices.ContainsFunc(bugs, func(b bug) bool { return b.step == name }) {
			t.Errorf("add a bug for the step %s", name)
		}
	}
}

func TestEachStepFindsItsBug(t *testing.T) {
	suite.Target(t, "faults")
	suite.Root(t)
	programs := buildPlanted(t)
	start := func(t *testing.T, b bug) *run {
		n := node.Prepare(t, node.ChildPool6)
		n.AddUplink6(t)
		n.Programs = programs
		n.Start(t, "PLANTED="+b.name)
		t.Cleanup(func() {
			n.Stop(t) // a mknetd without the bug then cleans up
			netlab.Shell(t, "ip route add blackhole default table 77; ip route flush table 77")
		})
		r := newRun(t, n, "PLANTED="+b.name, "BOOT="+b.boot)
		if b.onKerf {
			h := kerf.New(t, n, kerf.Since(t, kerf.MK5))
			return r.startCommand(h.Command(r.arguments(h.Create(t, "web").Name, "--kerf", "--kernel", h.Kernel)...))
		}
		return r.start("--step-timeout", "20s")
	}
	t.Run("control", func(t *testing.T) { start(t, bug{}).passes() })
	for _, b := range bugs {
		t.Run(b.name, func(t *testing.T) {
			r := start(t, b)
			r.await("stderr", "FAILED")
			r.Signal(syscall.SIGINT)
			r.ends(1, 130).want(b.step, "failed", b.words)
		})
	}
}
