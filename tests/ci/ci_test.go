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
cp -r "$0/.ci" .; mkdir -p bin mk-cni docs mknetd/internal/containers; echo /bin/ > .gitignore
printf '#!/bin/sh\nprintf "target %%s\n" "$@"; [ "$1" != "$BROKEN" ]\n' > bin/make; chmod +x bin/make; PATH=$PWD/bin:$PATH
echo 'var mu sync.Mutex' > mk-cni/locks.go; echo 'import "mknet/spec/crash"' > mk-cni/steps.go
commit() { git add -A; git -c user.name=test -c user.email=test@example.org commit -qm "${1:-change}" --allow-empty; }
edit() { mkdir -p "$(dirname "$1")"; echo "${2:-text}" >> "$1"; commit; }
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
		{"plain code", "edit mk-cni/plain.go", ""},
		{"a lock", "edit mk-cni/locks.go", "race"},
		{"a removed lock", ": > mk-cni/locks.go", "race"},
		{"a crash point", "git rm -q mk-cni/steps.go; commit", "sweep"},
		{"the shim", "edit shim/pump/pump.go", "children"},
		{"the agent", "edit mk-agent/main.go", "children"},
		{"the streams of jobs", "edit internal/job/peer.go", "children"},
		{"run", "edit mknetd/internal/run/run.go", "children sandbox"},
		{"Docker and a lock", docker + "echo // >> mk-cni/locks.go", "race real"},
		{"no upstream", docker + "git branch -q --unset-upstream", ""},
		{"a new branch", docker + "git branch -q --unset-upstream; git update-ref refs/remotes/origin/HEAD main", "real"},
		{"a named base", docker + "commit; git branch -q --unset-upstream; export CI_BASE=HEAD~", "real"},
		{"no repository", docker + "rm -rf .git", ""},
	} {
		out, status := run(t, c.script+"\n.ci/pick 2> /dev/null")
		if status != 0 || !slices.Equal(strings.Fields(out), strings.Fields(c.want)) {
			t.Errorf("%s: picked %q with status %d, want %q", c.name, out, status, c.want)
		}
	}
}

func TestResults(t *testing.T) {
	suite.Node(t)
	const all = ".ci/run gate > /dev/null; "
	for _, c := range []struct {
		name, script, want string
		status             int
	}{
		{"it goes on after a failure", "BROKEN=test .ci/run", "(?s)test: FAILED.*target compat", 1},
		{"a target is left out", "BROKEN=compat WITHOUT=compat .ci/run slow", "compat: LEFT OUT", 0},
		{"an unknown part", ".ci/run slow quik", "^there is no part quik", 2},
		{"nothing to resume", ".ci/run --resume", "^--resume needs a part", 2},
		{"picked parts", "edit shim/main.go; .ci/run", "(?s)target multikernel.*target jobs", 0},
		{"no time", "edit mk-cni/locks.go; CI_MINUTES=0 .ci/run", "race-node: NOT RUN", 0},
		{"no repository", "rm -rf .git; .ci/run", "compat: passed", 0},

		{"the same code in another commit", all + "commit other; .ci/status", "crash: passed", 0},
		{"the code has changed", ".ci/run crash; edit new; .ci/status", "crash: NOT RUN.*last run: passed", 1},
		{"a later run has failed", all + "BROKEN=crash .ci/run crash; .ci/status", "missing: crash\n", 1},
		{"a step was left out", "WITHOUT=crash .ci/run crash; .ci/status", "crash: NOT RUN", 1},
		{"it ran on changed files", "touch new; .ci/run crash; rm new; .ci/status", "crash: NOT RUN", 1},
		{"files have changed since", "touch new; .ci/status", "differ from their commit", 1},
	} {
		out, status := run(t, c.script)
		if status != c.status || !regexp.MustCompile(c.want).MatchString(out) {
			t.Errorf("%s: status %d, want %d and %q\n%s", c.name, status, c.status, c.want, out)
		}
	}
}

func TestResumeRunsOnlyTheMissingSteps(t *testing.T) {
	suite.Node(t)
	const whole = "alerts kernels-host docker kubernetes"
	for _, c := range []struct{ name, before, want string }{
		{"no run", "true", whole},
		{"all have passed", ".ci/run real", ""},
		{"another part has passed", ".ci/run slow", whole},
		{"a later run has failed", ".ci/run real; BROKEN=alerts .ci/run real", "alerts"},
		{"a later run was killed", ".ci/run real; make() { kill -KILL $$; }; export -f make; .ci/run real", "alerts"},
		{"a step was left out", "WITHOUT=cluster .ci/run real", "kubernetes"},
		{"a target was left out", "WITHOUT=kubernetes .ci/run real", "kubernetes"},
		{"the code has changed", ".ci/run real; edit new", whole},
		{"the lab has changed", ".ci/run real; edit tests/lab/node/node.go", whole},
		{"a command has changed", ".ci/run real; sed -i 's/smoke //' .ci/steps.sh; commit", "kubernetes"},
		{"the files differ from their commit", "touch new; .ci/run real", whole},
	} {
		out, status := run(t, "("+c.before+") > /dev/null; .ci/run --resume real")
		var targets []string
		for _, found := range regexp.MustCompile(`(?m)^target (\S+)`).FindAllStringSubmatch(out, -1) {
			targets = append(targets, found[1])
		}
		if !slices.Equal(targets, strings.Fields(c.want)) || status != 0 {
			t.Errorf("%s: ran %v with status %d, want %q\n%s", c.name, targets, status, c.want, out)
		}
	}
}

// A plain .ci/run can leave parts out, so the workflow must run each.
func TestWorkflowRunsEveryPart(t *testing.T) {
	const script = `. .ci/steps.sh
workflow=$0/.github/workflows/ci.yml
for part in ${parts_of[@]//,/ }; do grep -qE "(part: \[|steps_of ).*\b$part\b" "$workflow" || echo $part; done
grep -q 'run: make vulncheck$' "$workflow" || echo vulncheck`
	if out, status := run(t, script); out != "" || status != 0 {
		t.Errorf("the workflow lacks %s", out)
	}
}
