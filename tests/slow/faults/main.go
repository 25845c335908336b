// Faults plants one fault at a time in a copy of the source, and runs the test that should notice it.
// `make faults` starts it. Only a test of `make test` or `make integration` counts.
//
//	usage: go run ./tests/slow/faults [-only TEXT] [-most N]
//	exit:  0 each fault was caught, 1 one has survived, or could not be planted
package main

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// copyDir is below bin, so that Go's patterns and git do not see it.
const copyDir = "bin/faults"

// makeCopy takes the files of git, also changed and new ones, and the programs that are not mknet's own.
const makeCopy = `rm -rf "$0"; mkdir -p "$0/bin"
git ls-files -z --cached --others --exclude-standard | tar -c --null --ignore-failed-read -T - | tar -x -C "$0"
for other in bin/*; do
	case ${other#bin/} in mk* | crashpoints | faults) ;; *) ln -s "$PWD/$other" "$0/bin/" ;; esac
done`

func main() {
	only := flag.String("only", "", "plant only the faults with this `TEXT` in their name")
	most := flag.Int("most", 2, "plant at most `N` faults, which are chosen at random")
	flag.Parse()
	if _, err := run(".", "bash", "-ec", makeCopy, copyDir); err != nil {
		fmt.Fprintln(os.Stderr, "faults:", err)
		os.Exit(1)
	}
	var planted, caught int
	chosen := slices.DeleteFunc(all(), func(f fault) bool { return !strings.Contains(f.name, *only) })
	rand.Shuffle(len(chosen), func(i, j int) { chosen[i], chosen[j] = chosen[j], chosen[i] })
	for _, f := range chosen[:min(*most, len(chosen))] {
		planted++
		if err := f.try(); err != nil {
			fmt.Printf("FAILED  %s: %v\n", f.name, err)
			continue
		}
		caught++
		fmt.Printf("caught  %s\n", f.name)
	}
	fmt.Printf("%d of %d planted faults were caught\n", caught, planted)
	if caught < planted || planted == 0 {
		os.Exit(1)
	}
}

// try returns nil if the test passes on the sound source, and fails with the fault.
func (f fault) try() (err error) {
	if out, err := f.runTest(); err != nil {
		return fmt.Errorf("its test fails without it: %w", err)
	} else if !strings.Contains(out, "--- PASS: ") {
		return errors.New("neither make test nor make integration runs its test")
	}
	path := filepath.Join(copyDir, f.file)
	sound, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	faulty, err := f.plantIn(string(sound))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, write(path, string(sound))) }()
	if err := write(path, faulty); err != nil {
		return err
	}
	out, err := f.runTestOnce()
	switch {
	case err == nil:
		return fmt.Errorf("it has survived %s of %s", f.test, f.pkg)
	case !strings.Contains(out, "--- FAIL: "):
		return err
	}
	return nil
}

// soundRuns has the outputs of the tests that have passed without a fault.
var soundRuns = map[string]string{}

// runTest is runTestOnce for the sound source.
func (f fault) runTest() (string, error) {
	key := f.pkg + " " + f.test
	if out, known := soundRuns[key]; known {
		return out, nil
	}
	out, err := f.runTestOnce()
	if err == nil {
		soundRuns[key] = out
	}
	return out, err
}

func (f fault) runTestOnce() (string, error) {
	if _, err := run(copyDir, "make", "-s", "build"); err != nil {
		return "", err
	}
	return run(copyDir, "env", "MKNET_SUITE=test,integration", "MKNET_REQUIRE=all",
		"go", "test", "-count", "1", "-vet=off", "-ldflags=-s", "-failfast", "-v", "-run", f.test, "./"+f.pkg)
}

// write compiles the eBPF programs again after a change of their source.
func write(path, text string) error {
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil || filepath.Ext(path) == ".go" {
		return err
	}
	_, err := run(filepath.Dir(path), "go", "generate")
	return err
}

func run(dir string, args ...string) (string, error) {
	const shownBytes = 2000
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", args[0], err, out[max(0, len(out)-shownBytes):])
	}
	return string(out), err
}
