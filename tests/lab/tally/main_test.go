package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"mknet/tests/lab/suite"
)

const storyVariable = "TALLY_STORY"

func needRoot(t *testing.T) { t.Skip("needs root") } //nolint:forbidigo // the input of this test

func pass(*testing.T) {}

var stories = map[string]struct {
	play    func(*testing.T)
	want    string
	success bool
}{
	"passes":         {pass, `^✓  p \(1 passed, .*\n1 passed, 0 failed, 0 skipped\n$`, true},
	"skips":          {needRoot, `^-  p .*SKIPPED 1: needs root\n0 passed, 0 failed, 1 skipped`, false},
	"another target": {func(t *testing.T) { suite.Slow(t) }, `^\n0 passed, 0 failed, 0 skipped`, false},
	"all parts are of another target": {
		func(t *testing.T) { t.Run("a", func(t *testing.T) { suite.Slow(t) }) }, `^\n0 passed, 0 failed, 0 skipped`, false,
	},
	"a part skips": {func(t *testing.T) { t.Run("a", pass); t.Run("b", needRoot) }, `SKIPPED 1: needs root`, false},
	"a part fails": {
		func(t *testing.T) { t.Run("a", func(t *testing.T) { t.Error("the cause") }) },
		`^✖  p.*TestReport/a\n.*the cause.*FAIL: p TestReport\n.*0 passed, 1 failed`, false,
	},
	"a part of a part fails": {
		func(t *testing.T) {
			t.Run("a", func(t *testing.T) {
				t.Log("a long log")
				t.Run("b", func(t *testing.T) { t.Error("the cause") })
			})
		},
		`^✖  p.*the cause.*a long log.*0 passed, 1 failed`, false,
	},
	"panics": {func(*testing.T) { panic("the cause") }, `^✖  p.*the cause.*0 passed, 1 failed`, false},
	"exits":  {func(t *testing.T) { t.Log("the cause"); os.Exit(3) }, `^✖  p.*the cause.*0 passed, 1 failed`, false},
}

// TestReport runs itself for each story, so the events are those of the real Go.
func TestReport(t *testing.T) {
	if name := os.Getenv(storyVariable); name != "" {
		stories[name].play(t)
		return
	}
	for name, story := range stories {
		cmd := exec.Command("go", "tool", "test2json", "-p", "p", os.Args[0], "-test.v=test2json", "-test.run=TestReport")
		cmd.Env = append(os.Environ(), storyVariable+"="+name, suite.Variable+"=test")
		events, err := cmd.Output()
		var out strings.Builder
		success := sumUp(bytes.NewReader(events), &out)
		if success != story.success || !regexp.MustCompile("(?s)"+story.want).MatchString(out.String()) {
			t.Errorf("%s (%v): success is %t, want %t and %q:\n%s", name, err, success, story.success, story.want, &out)
		}
	}
}

func TestPackageFailsOutsideItsTests(t *testing.T) {
	const passed = `{"Action":"run","Package":"p","Test":"TestA"}
{"Action":"pass","Package":"p","Test":"TestA"}
`
	const fails = "\n" + `{"Action":"fail","Package":"p"}`
	for name, events := range map[string]string{
		"TestMain fails":      passed + `{"Action":"output","Package":"p","Output":"the cause\n"}` + fails,
		"it does not compile": `{"Action":"build-output","ImportPath":"p","Output":"the cause\n"}` + fails,
		"go test is killed":   passed + "the cause",
	} {
		var out strings.Builder
		success := sumUp(strings.NewReader(events), &out)
		if success || !strings.Contains(out.String(), "the cause") || !strings.Contains(out.String(), " 1 failed") {
			t.Errorf("%s: success is %t:\n%s", name, success, &out)
		}
	}
}

func TestDearestTestsComeFirst(t *testing.T) {
	var events, out bytes.Buffer
	for n := range dearest + 1 {
		line := fmt.Sprintf(suite.CPUFormat, fmt.Sprint("Test", n), float64(n))
		fmt.Fprintf(&events, `{"Action":"output","Package":"mknet/p","Output":%q}`+"\n", line)
	}
	sumUp(&events, &out)
	if !regexp.MustCompile(`(?s)time:\n +20.0 s  p Test20\n.* 1.0 s  p Test1\n\n`).Match(out.Bytes()) {
		t.Errorf("want the 20 dearest tests in order:\n%s", &out)
	}
}
