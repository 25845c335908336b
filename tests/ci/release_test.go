package ci

import (
	"regexp"
	"strings"
	"testing"

	"mknet/tests/lab/suite"
)

// releaseRepository has one commit, and a make that notes its target and the variable ONLY in bin/ran. For the target
// $AT, that make runs $DO.
const releaseRepository = `set -e
mkdir -p bin scripts docs tests/{gate,real/systemd,real/kubernetes}; echo /bin/ > .gitignore; touch bin/ran
cp "$0"/scripts/{release,host,gate-inputs}.sh scripts; cp "$0"/tests/gate/inputs.txt tests/gate
echo 'play docs/pods.md # and' > tests/real/kubernetes/page.sh; echo '# docs/pods.md' > tests/real/systemd/run.sh
printf '#!/bin/sh\necho "go${GO:-1}"\n' > bin/go
printf '#!/bin/sh\n' > scripts/vulncheck.sh
printf '#!/bin/bash\necho "target $1${ONLY:-}" >> bin/ran; [ "$1" != "$AT" ] || eval "$DO"\n' > bin/make
chmod +x bin/{go,make} scripts/*; PATH=$PWD/bin:$PATH
commit() { git add -A; git -c user.name=test -c user.email=test@example.org commit -qm change --allow-empty; }
export -f commit
git init -q -b main; commit
trap 'cat bin/ran' EXIT
`

func partsOfGate(t *testing.T) []string {
	return wordsIn(t, "scripts/release.sh", `(?m)^(?:guests|packages|node|faults|engines)=\((.*)\)`)
}

func TestReleaseIsBuiltOnlyAfterTheWholeGate(t *testing.T) {
	const failedOnce = "AT=race DO=false scripts/release.sh || : > bin/ran;"
	const passedOnce = "scripts/release.sh; : > bin/ran;"
	const always = "lint lint-ci test dist "
	gate := strings.Join(partsOfGate(t), " ")
	for _, c := range []struct {
		name, before, targets, says string
		status                      int
	}{
		{"all pass", "", gate + " dist", "the gate took 0 minutes", 0},
		{"a variable would pick tests", "ONLY=some", gate + " dist", "package      passed in 0 minutes", 0},
		{"a target fails", "AT=race DO=false", gate, "these failed: race", 1},
		{"the last target fails", "AT=demo DO=false", gate, "these failed: demo", 1},
		{"a second run", failedOnce, "race dist", "race         passed", 0},
		{"a new machine", failedOnce + "commit; rm -r bin/gate;", "race dist", "race         passed", 0},
		{"results committed meanwhile", "AT=race DO=commit", gate + " dist", "race         passed", 0},
		{"an unlisted path", passedOnce + "touch new.go; commit;", gate + " dist", "race         passed", 0},
		{"another Go", passedOnce + "GO=2", gate + " dist", "race         passed", 0},
		{"the file of one part", passedOnce + "touch tests/real/systemd/a; commit;", always + "systemd", "", 0},
		{"a page", passedOnce + "touch docs/A.md; commit;", always + "integration", "", 0},
		{"a played page", passedOnce + "touch docs/pods.md; commit;", always + "integration runtimes clusters", "", 0},
		{"all anew", passedOnce + "AGAIN=1", gate + " dist", "race         passed", 0},
		{"a failure anew", passedOnce + "AGAIN=1 AT=race DO=false", gate, "these failed: race", 1},
		{"a first piece", "PARTS='vm race'", "vm race", "have yet to pass: lint lint-ci", 0},
		{"the last piece", failedOnce + "PARTS=race", "race dist", "race         passed", 0},
		{"an edit before the gate", "AT=build-gate DO='touch new.go'", "", "differ from the commit", 1},
	} {
		out, status := run(t, releaseRepository+c.before+" scripts/release.sh")
		var targets []string
		for _, found := range regexp.MustCompile(`(?m)^target (.*)`).FindAllStringSubmatch(out, -1) {
			targets = append(targets, found[1])
		}
		want := strings.Fields("build-gate " + c.targets)
		wantSame(t, c.name, targets, want)
		if status != c.status || !strings.Contains(out, c.says) {
			t.Errorf("%s: status %d, want %d and %q\n%s", c.name, status, c.status, c.says, out)
		}
	}
}

func TestReleaseRefusesChangedFiles(t *testing.T) {
	edits := []string{"touch new.go;", "AT=test DO='echo >> .gitignore'", "AT=package DO='touch a; commit'"}
	for _, before := range edits {
		out, status := run(t, releaseRepository+before+" scripts/release.sh")
		if status != 1 || strings.Contains(out, "target dist") || !strings.Contains(out, "differ from the commit") {
			t.Errorf("%s: status %d, want a refusal\n%s", before, status, out)
		}
	}
}

func TestReleaseRefusesAnUnknownPart(t *testing.T) {
	out, status := run(t, releaseRepository+"PARTS='vm v.' scripts/release.sh")
	if status != 1 || strings.Contains(out, "target ") || !strings.Contains(out, `PARTS has "v."`) {
		t.Errorf("status %d, want a refusal\n%s", status, out)
	}
}

func TestGuestsOfTheGateHaveTheirOwnSessions(t *testing.T) {
	for _, part := range []string{"kernels", "package"} {
		const isApart = `[ $(cut -d" " -f6 /proc/self/stat) != $session ]`
		script := `export session=$(cut -d" " -f6 /proc/self/stat); AT=` + part + " DO='" + isApart + "' scripts/release.sh"
		if out, status := run(t, releaseRepository+script); status != 0 {
			t.Errorf("%s shares the CPU time of the gate's session:\n%s", part, out)
		}
	}
}

func TestSignalEndsEachLaneOfTheGate(t *testing.T) {
	// The part holds a lock until it ends.
	const script = `export DO='exec 9>bin/lock; flock 9; touch bin/started; exec sleep 300'
setsid env --default-signal=INT scripts/release.sh &>/dev/null &
until [ -e bin/started ]; do sleep 0.05; done
kill -$signal -- -$!
flock --timeout 60 bin/lock true`
	for _, part := range []string{"kernels", "package", "lint", "strict"} {
		for _, signal := range []string{"INT", "TERM", "HUP"} {
			if out, status := run(t, releaseRepository+"export AT="+part+" signal="+signal+";"+script); status != 0 {
				t.Errorf("%s still runs after SIG%s:\n%s", part, signal, out)
			}
		}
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
		{"online", "mkdir index; touch index/db.json; " + check + " --if-online", "found", 3},
		{"offline in the workflow", check, "found", 3},
	} {
		if out, status := run(t, c.script); status != c.status || !strings.Contains(out, c.want) {
			t.Errorf("%s: status %d, want %d and %q\n%s", c.name, status, c.status, c.want, out)
		}
	}
}
