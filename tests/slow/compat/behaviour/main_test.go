//go:build compat

// Package behaviour plays the same scripts on a release and on this build, each on a private host with
// real Docker. After each step it compares the exit status, the standard output, and the requests that
// have reached the servers. Run it with `make compat`.
//
// The scripts are the examples of the release's own manual, samples.txt, and sequences that a seed draws
// from grammar.txt. A difference fails the test, unless accepted.yaml has a row for it. The rows are narrow,
// so another seed may show an accepted cause in a form that its row lacks.
//
//	COMPAT_SEED=7          draws other sequences
//	COMPAT_SEQUENCES=500   draws so many for each release
//	COMPAT_SCRIPT=PATH     plays only this file, which has one step a line; the path is absolute
//	COMPAT_BUILD=616c9063  puts a release in the place of this build
package behaviour

import (
	"cmp"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

// stdout carries a host's replies.
var stdout = os.Stdout

func TestMain(m *testing.M) {
	flag.Parse()
	if flag.NArg() > 0 {
		os.Stdout = os.Stderr // for the failures of serveHost
	}
	netlab.Main(m)
}

const (
	oldestRelease    = "60a13d6f" // 0.6
	defaultSeed      = 1
	defaultSequences = 18
)

// release is a line of releases.txt, which build.sh has built.
type release struct{ version, programs, source string }

func TestBehaviour(t *testing.T) {
	if programs := flag.Arg(0); programs != "" { // startHost has started this process
		serveHost(t, programs)
		return
	}
	commits := strings.Fields(read(t, "../releases.txt"))
	for _, commit := range commits[slices.Index(commits, oldestRelease):] {
		r := release{programs: programsOf(t, commit)}
		r.source = r.programs + "/src"
		r.version = strings.TrimSpace(read(t, r.source+"/VERSION"))
		t.Run(r.version, func(t *testing.T) {
			t.Parallel()
			compareWith(t, r)
		})
	}
}

func compareWith(t *testing.T, r release) {
	p := pair{
		version:  r.version,
		accepted: readTable(t, r.version),
		old:      startHost(t, r.programs),
		new:      startHost(t, programsOf(t, os.Getenv("COMPAT_BUILD"))),
	}
	scripts := scriptsFor(t, r)
	played := 0
	for _, s := range scripts {
		t.Run(s.name, func(t *testing.T) {
			played++
			p.play(t, s)
		})
	}
	t.Logf("%s: %d scripts, %d steps compared, %d left out after a difference", r.version, played, p.compared, p.leftOut)

	customised := slices.ContainsFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "COMPAT_") })
	if customised || played < len(scripts) {
		return
	}
	for _, row := range p.accepted {
		if !row.used {
			t.Errorf("this row of accepted.yaml matches nothing, so remove it or add a sample: %s", row.Corrects)
		}
	}
}

func scriptsFor(t *testing.T, r release) []script {
	if path := os.Getenv("COMPAT_SCRIPT"); path != "" {
		return parseScripts("== replay\n"+read(t, path), r.version)
	}
	seed := number(t, "COMPAT_SEED", defaultSeed)
	count := number(t, "COMPAT_SEQUENCES", defaultSequences)
	return slices.Concat(
		manual(t, r),
		parseScripts(read(t, "samples.txt"), r.version),
		sequences(parseScripts(read(t, "grammar.txt"), r.version), seed, count))
}

// programsOf returns the directory with a release's programs, or with this build's for "".
func programsOf(t *testing.T, commit string) string {
	if commit == "" {
		return filepath.Dir(netlab.Program(t, "mknetd"))
	}
	return filepath.Dir(netlab.Program(t, "releases/"+commit+"/mknetd"))
}

func number(t *testing.T, variable string, fallback int) int {
	n, err := strconv.Atoi(cmp.Or(os.Getenv(variable), strconv.Itoa(fallback)))
	if err != nil {
		t.Fatalf("set %s to a number: %v", variable, err)
	}
	return n
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	netlab.Must(t, err)
	return string(text)
}
