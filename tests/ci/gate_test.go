package ci

import (
	"strings"
	"testing"

	"mknet/tests/lab/suite"
)

func TestAChangeRepeatsOnlyTheStepsThatReadIt(t *testing.T) {
	suite.Node(t)
	changes := []struct{ script, missing string }{
		{"edit CHANGELOG.md; edit docs/docker.md; edit tests/real/twokernel/README.md", "test-pages"},
		{"edit docs/docker.md '```sh'", "test-pages callers"},
		{"edit docs/docker.md 'a command in that block'", "test-pages callers"},
		{"edit tests/real/systemd/guest.sh", "lint test-pages fresh-root fresh-user systemd"},
		{"edit tests/real/callers/nomad_test.go", "lint test-pages fresh-root fresh-user callers"},
	}
	script := ".ci/run gate > /dev/null\n"
	var want strings.Builder
	for _, c := range changes {
		script += c.script + "; .ci/status | grep ^missing; .ci/run " + c.missing + " > /dev/null\n"
		want.WriteString("missing: " + c.missing + "\n")
	}
	if got, _ := run(t, script); got != want.String() {
		t.Errorf("got\n%swant\n%s", got, want.String())
	}
}

func TestStepsFitTheRepository(t *testing.T) {
	const script = `cd "$0"; . .ci/steps.sh; set -f
for step in "${all_steps[@]}"; do
	grep -q "^${command_of[$step]##* }:" Makefile || echo "$step has an unknown target"
	for item in ${reads_of[$step]}; do
		compgen -G "${item#*:}" > /dev/null || echo "$step reads $item, which does not exist"
	done
done
gate=$(for step in $(steps_of gate); do echo "${command_of[$step]}"; done | grep 'make kubernetes')
for part in $(sed -n 's/^all_parts="\(.*\)"/\1/p' tests/real/kubernetes/env.sh); do
	[ "$(grep -cw $part <<< "$gate")" = 1 ] || echo "the gate must run the part $part of make kubernetes once"
done`
	if out, status := run(t, script); out != "" || status != 0 {
		t.Errorf("status %d:\n%s", status, out)
	}
}

// The gate must repeat each test that reads a changed page. The tables of reference.md do not count, because they are
// generated from the code.
func TestEachReaderOfAPageIsRepeated(t *testing.T) {
	const script = `cd "$0"; . .ci/steps.sh
page='\b(docs|spec)/[a-z/-]+\.md"'
for file in $(grep -rlE --include '*.go' --exclude-dir docs "$page" tests/{node,slow,real}); do
	grep -q 'suite\.Page(' $file && continue
	for read in $(grep -oE "$page" $file | tr -d '"' | grep -vx docs/reference.md); do
		printf '%s \n' "${reads_of[@]}" | grep -F "${file%/*} " | grep -qF ":$read " || echo "$file reads $read"
	done
done`
	if out, _ := run(t, script); out != "" {
		t.Errorf("call suite.Page, or name the page in .ci/steps.sh:\n%s", out)
	}
}

func TestVulncheckOfARelease(t *testing.T) {
	suite.Needs(t, "curl")
	// The stand-in for go reports a vulnerability, as govulncheck does.
	const check = `go() { echo found; return 3; }; export -f go; GOVULNDB=file://$PWD "$0/scripts/vulncheck.sh"`
	for _, c := range []struct {
		name, script, want string
		status             int
	}{
		{"offline", check + " --if-online", "vulncheck DID NOT RUN", 0},
		{"online", "edit index/db.json; " + check + " --if-online", "found", 3},
		{"offline in the workflow", check, "found", 3},
	} {
		if out, status := run(t, c.script); status != c.status || !strings.Contains(out, c.want) {
			t.Errorf("%s: status %d, want %d and %q\n%s", c.name, status, c.status, c.want, out)
		}
	}
}
