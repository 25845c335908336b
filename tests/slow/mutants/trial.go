package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"
)

const (
	// A mutant hangs if its tests need hangFactor times as long as without it, and hangMargin more.
	hangFactor = 5
	hangMargin = time.Minute

	baselineLimit = 10 * time.Minute
	memoryLimit   = "--data=4294967296" // a mutant may allocate in an endless loop
)

var failure = regexp.MustCompile(`--- FAIL: \S+|panic: .*|fatal error: .*`)

// runner builds and tests mutants. The compiler reads them from an overlay, so the source stays as it is.
type runner struct {
	dir       string
	margin    time.Duration
	baselines map[judge]baseline
}

// baseline is a run of a judge without a mutant.
type baseline struct {
	program string
	took    time.Duration
}

// newRunner links the programs of bin into an empty directory, where a mutated mknetd joins them.
func newRunner(dir string) (*runner, error) {
	bin, err := filepath.Abs("bin")
	programs, _ := os.ReadDir(bin) // a test reports the program that it misses
	for _, program := range programs {
		if name := program.Name(); name != "mknetd" {
			err = errors.Join(err, os.Symlink(filepath.Join(bin, name), filepath.Join(dir, name)))
		}
	}
	err = errors.Join(err, os.Chmod(dir, 0o755)) // some tests run the programs as other users
	return &runner{dir, hangMargin, map[judge]baseline{}}, err
}

// build runs a command of Go on the source with the mutant.
func (r *runner) build(ctx context.Context, m mutant, verb string, args ...string) error {
	text, err := os.ReadFile(m.at.Filename)
	if err != nil {
		return err
	}
	mutated := filepath.Join(r.dir, "mutant.go")
	overlay := filepath.Join(r.dir, "overlay.json")
	table, err := json.Marshal(map[string]any{"Replace": map[string]string{m.at.Filename: mutated}})
	err = errors.Join(err, os.WriteFile(overlay, table, 0o644),
		os.WriteFile(mutated, []byte(m.plantIn(string(text))), 0o644))
	if err != nil {
		return err
	}
	return runGo(ctx, verb, append([]string{"-overlay", overlay}, args...)...)
}

func runGo(ctx context.Context, verb string, args ...string) error {
	cmd := exec.CommandContext(ctx, "go", append([]string{verb, "-ldflags=-s"}, args...)...)
	cmd.Env = append(os.Environ(), "GOGC=400")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("go %s: %w\n%s", verb, err, out)
	}
	return nil
}

// compiles reports whether the mutant's package compiles.
func (r *runner) compiles(ctx context.Context, m mutant) bool {
	return r.build(ctx, m, "build", "./"+filepath.Dir(m.at.Filename)) == nil
}

// try returns what has caught the mutant, or nothing if it has survived all judges.
func (r *runner) try(ctx context.Context, m mutant, judges []judge) (string, error) {
	for _, j := range judges {
		if tests, _ := filepath.Glob(j.pkg + "/*_test.go"); len(tests) == 0 {
			continue
		}
		how, err := r.ask(ctx, j, m)
		err = cmp.Or(ctx.Err(), err)
		if err != nil {
			return "", err
		}
		if how != "" {
			return j.pkg + ": " + how, nil
		}
	}
	return "", nil
}

// ask is try for one judge. A failure counts only if it repeats, because a busy machine can cause one too.
func (r *runner) ask(ctx context.Context, j judge, m mutant) (how string, err error) {
	sound, err := r.baselineOf(ctx, j)
	if err != nil {
		return "", err
	}
	program := sound.program
	programs := "bin"
	if j.daemon {
		programs = r.dir
		err = r.build(ctx, m, "build", "-o", r.dir, "./mknetd")
	} else {
		program = filepath.Join(r.dir, "mutant.test")
		err = r.build(ctx, m, "test", "-c", "-vet=off", "-o", program, "./"+j.pkg)
	}
	if err != nil && strings.Contains(err.Error(), ".go:") { // for example, the length of an array has changed
		return "the tests do not compile", nil
	}
	if err != nil {
		return "", err
	}
	limit := hangFactor*sound.took + r.margin
	for range 2 {
		out, err := j.run(ctx, program, programs, limit)
		if err == nil {
			return "", nil
		}
		if errors.Is(err, context.DeadlineExceeded) {
			return fmt.Sprintf("no end after %s", limit.Round(time.Second)), nil
		}
		how = cmp.Or(strings.TrimPrefix(failure.FindString(out), "--- FAIL: "), err.Error())
	}
	return how, nil
}

// baselineOf runs a judge once without a mutant. It must pass.
func (r *runner) baselineOf(ctx context.Context, j judge) (baseline, error) {
	if known, ok := r.baselines[j]; ok {
		return known, nil
	}
	program := filepath.Join(r.dir, fmt.Sprintf("sound%d.test", len(r.baselines)))
	if err := runGo(ctx, "test", "-c", "-vet=off", "-o", program, "./"+j.pkg); err != nil {
		return baseline{}, err
	}
	programs := "bin"
	if j.daemon {
		programs = r.dir
		if err := runGo(ctx, "build", "-o", r.dir, "./mknetd"); err != nil {
			return baseline{}, err
		}
	}
	start := time.Now()
	out, err := j.run(ctx, program, programs, baselineLimit)
	if err != nil {
		return baseline{}, fmt.Errorf("the tests of %s fail without a mutant: %w\n%s", j.pkg, err, out)
	}
	if !strings.Contains(out, "--- PASS: ") {
		return baseline{}, fmt.Errorf("%s has run no test for the pattern %q", j.pkg, j.tests)
	}
	r.baselines[j] = baseline{program, time.Since(start)}
	return r.baselines[j], nil
}

// run starts the compiled tests with a directory of mknet's programs. At the limit it kills their process group.
func (j judge) run(ctx context.Context, program, programs string, limit time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, "prlimit", memoryLimit, program, "-test.v", "-test.failfast", "-test.run="+j.tests)
	cmd.Dir = j.pkg
	cmd.Env = append(cmd.Environ(), "MKNET_SUITE=test,test-node", "MKNET_REQUIRE=all", "MKNET_PROGRAMS="+programs)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = 10 * time.Second
	out, err := cmd.CombinedOutput()
	return string(out), cmp.Or(ctx.Err(), err)
}
