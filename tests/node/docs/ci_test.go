package docs

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

// runCI runs .ci/run with a make that only prints its targets, and fails for the target $BROKEN.
func runCI(t *testing.T, parts ...string) (targets []string, status int) {
	t.Helper()
	const script = "#!/bin/sh\nprintf 'argument %s\\n' \"$@\"\n[ \"$1\" != \"$BROKEN\" ]\n"
	dir := t.TempDir()
	netlab.Must(t, os.WriteFile(dir+"/make", []byte(script), 0o700))
	cmd := exec.Command(repository+"/.ci/run", parts...)
	cmd.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"))
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	for _, found := range regexp.MustCompile(`(?m)^argument ([a-z].*)`).FindAllSubmatch(out, -1) {
		targets = append(targets, string(found[1]))
	}
	return targets, cmd.ProcessState.ExitCode()
}

func TestContributingListsTheTargetsOfCI(t *testing.T) {
	t.Setenv("WITHOUT", "")
	page := read(t, repository+"/CONTRIBUTING.md")
	for _, part := range []string{"quick", "slow", "sweep", "race", "real", "nightly"} {
		row := regexp.MustCompile("(?m)^\\| `" + part + "` .*").FindString(page)
		var listed []string
		for _, found := range regexp.MustCompile("`make ([a-z-]+)").FindAllStringSubmatch(row, -1) {
			listed = append(listed, found[1])
		}
		targets, status := runCI(t, part)
		slices.Sort(listed)
		slices.Sort(targets)
		if status != 0 || !slices.Equal(listed, targets) {
			t.Errorf("the part %s runs %v with status %d, but CONTRIBUTING.md lists %v", part, targets, status, listed)
		}
	}
}

// A plain .ci/run leaves parts out, so the workflow must name each.
func TestWorkflowRunsEveryPart(t *testing.T) {
	var parts []string
	script := read(t, repository+"/.ci/run")
	for _, found := range regexp.MustCompile(`(?m)^part_(\w+)\(`).FindAllStringSubmatch(script, -1) {
		if found[1] != "nightly" {
			parts = append(parts, found[1])
		}
	}
	workflow := read(t, repository+"/.github/workflows/ci.yml")
	for _, want := range []string{"part: [" + strings.Join(parts, ", ") + "]", "PART: nightly"} {
		if !strings.Contains(workflow, want) {
			t.Errorf("the workflow lacks %q", want)
		}
	}
}

func TestExitStatusOfCI(t *testing.T) {
	for _, c := range []struct {
		name, parts, broken, without string
		status                       int
		runsCompat                   bool
	}{
		{name: "all pass", runsCompat: true},
		{name: "an early step fails", broken: "test", status: 1, runsCompat: true},
		{name: "a target is left out", broken: "compat", without: "compat"},
		{name: "an unknown part", parts: "slow quik", status: 2},
	} {
		t.Setenv("BROKEN", c.broken)
		t.Setenv("WITHOUT", c.without)
		targets, status := runCI(t, strings.Fields(c.parts)...)
		if status != c.status || slices.Contains(targets, "compat") != c.runsCompat {
			t.Errorf("%s: status %d, want %d; it ran %v", c.name, status, c.status, targets)
		}
	}
}
