// Package ci tests the scripts of .ci and of the README's two commands,
// in a small repository with a make that only prints its targets.
package ci

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"mknet/tests/lab/suite"
)

// prelude makes that repository. Its branch is equal to its upstream. make fails for the target $BROKEN.
const prelude = `set -e
cp -r "$0/.ci" .; mkdir -p bin shim docs mknetd/internal/containers; echo /bin/ > .gitignore
printf '#!/bin/sh\nprintf "target %%s\n" "$@"; [ "$1" != "$BROKEN" ]\n' > bin/make; chmod +x bin/make; PATH=$PWD/bin:$PATH
echo 'var mu sync.Mutex' > shim/locks.go; echo 'import "mknet/spec/crash"' > shim/steps.go; touch shim/plain.go
commit() { git add -A; git -c user.name=test -c user.email=test@example.org commit -qm "${1:-change}" --allow-empty; }
git init -q -b main; commit; git checkout -q -b work --track main
set +e
`

func run(t *testing.T, script string) (output string, status int) {
	t.Helper()
	suite.Needs(t, "git", "make")
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("bash", "-c", prelude+script, here+"/../..")
	cmd.Dir = t.TempDir()
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + cmd.Dir, "GOTELEMETRY=off", "XDG_CONFIG_HOME=/dev/null"}
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

func TestPartsFollowTheChangedPaths(t *testing.T) {
	suite.Node(t)
	const docker = "touch mknetd/internal/containers/new.go; "
	for _, c := range []struct{ name, script, want string }{
		{"no change", "", ""},
		{"a page", "touch docs/run.md mknetd/internal/containers/README.md", ""},
		{"plain code", "echo // >> shim/plain.go", ""},
		{"a lock", "echo // >> shim/locks.go; commit", "race"},
		{"a removed lock", ": > shim/locks.go", "race"},
		{"a crash point", "git rm -q shim/steps.go; commit", "sweep"},
		{"Docker and a lock", docker + "echo // >> shim/locks.go", "race real"},
		{"no upstream", docker + "git branch -q --unset-upstream", ""},
		{"a new branch", docker + "git branch -q --unset-upstream; git update-ref refs/remotes/origin/HEAD main", "real"},
		{"a named base", docker + "commit; git branch -q --unset-upstream; export CI_BASE=HEAD~", "real"},
		{"no repository", docker + "rm -rf .git", ""},
	} {
		out, status := run(t, c.script+"\n.ci/run")
		var parts []string
		for _, found := range regexp.MustCompile(`(?m)^part (\w+): passed`).FindAllStringSubmatch(out, -1) {
			parts = append(parts, found[1])
		}
		if status != 0 || !slices.Equal(parts, strings.Fields("quick slow "+c.want)) {
			t.Errorf("%s: ran %v with status %d, want quick slow %s\n%s", c.name, parts, status, c.want, out)
		}
	}
}

func TestResults(t *testing.T) {
	suite.Node(t)
	const all = ".ci/run quick slow sweep race real nightly > /dev/null; "
	for _, c := range []struct {
		name, script, want string
		status             int
	}{
		{"it goes on after a failure", "BROKEN=test .ci/run", "(?s)make test: FAILED.*target compat", 1},
		{"a target is left out", "BROKEN=compat WITHOUT=compat .ci/run", "make compat: LEFT OUT", 0},
		{"an unknown part", ".ci/run slow quik", "^there is no part quik", 2},
		{"nothing to resume", ".ci/run --resume", "^--resume needs a part", 2},
		{"no time", "echo // >> shim/locks.go; CI_MINUTES=0 .ci/run", "part race: NOT RUN", 0},

		{"all have passed", all + ".ci/status", "nightly: passed", 0},
		{"the same code in another commit", all + "commit other; .ci/status", "nightly: passed", 0},
		{"some have not run", ".ci/run > /dev/null; .ci/status", "run .ci/run sweep race real nightly\n", 1},
		{"the code has changed", all + "touch new; commit; .ci/status", "quick: NOT RUN.*last run: passed", 1},
		{"a later run has failed", all + "BROKEN=sweep .ci/run sweep > /dev/null; .ci/status", "run .ci/run sweep\n", 1},
		{"a part is incomplete", "export WITHOUT=kubernetes; " + all + ".ci/status", "run .ci/run real nightly\n", 1},
		{"they ran on changed files", "touch new; " + all + "rm new; .ci/status", "run .ci/run quick slow", 1},
		{"files have changed since", all + "touch new; .ci/status", "differ from their commit", 1},
	} {
		out, status := run(t, c.script)
		if status != c.status || !regexp.MustCompile(c.want).MatchString(out) {
			t.Errorf("%s: status %d, want %d and %q\n%s", c.name, status, c.status, c.want, out)
		}
	}
}

func TestResumeRunsOnlyTheMissingSteps(t *testing.T) {
	suite.Node(t)
	const whole = "alerts kernels kubernetes docker"
	for _, c := range []struct{ name, before, want string }{
		{"no run", "true", whole},
		{"all have passed", ".ci/run real", ""},
		{"another part has passed", ".ci/run slow", whole},
		{"a later run has failed", ".ci/run real; BROKEN=alerts .ci/run real", "alerts"},
		{"a later run was killed", ".ci/run real; make() { kill -KILL $$; }; export -f make; .ci/run real", "alerts"},
		{"a step was left out", "WITHOUT=alerts .ci/run real", "alerts"},
		{"one target of a step was left out", "WITHOUT=docker .ci/run real", "kernels kubernetes docker"},
		{"the code has changed", ".ci/run real; touch new; commit", whole},
		{"the files differ from their commit", "touch new; .ci/run real", whole},
	} {
		out, _ := run(t, "("+c.before+") > /dev/null; .ci/run --resume real")
		var targets []string
		for _, found := range regexp.MustCompile(`(?m)^target (\w+)`).FindAllStringSubmatch(out, -1) {
			targets = append(targets, found[1])
		}
		if !slices.Equal(targets, strings.Fields(c.want)) || !strings.Contains(out, "part real: passed") {
			t.Errorf("%s: ran %v, want %q and a passed part\n%s", c.name, targets, c.want, out)
		}
	}
}

// A plain .ci/run can leave parts out, so the workflow must run each.
func TestWorkflowRunsEveryPart(t *testing.T) {
	const script = `. .ci/records.sh
for part in "${all_parts[@]}"; do grep -qE "(part: \[|PART: ).*\b$part\b" "$0/.github/workflows/ci.yml" || echo $part; done`
	if out, status := run(t, script); out != "" || status != 0 {
		t.Errorf("the workflow lacks %s", out)
	}
}
