package ci

import (
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// inputsOfParts returns the files that each part of the gate reads. It commits a copy of the working tree, because the
// gate reads HEAD.
func inputsOfParts(t *testing.T) map[string][]string {
	t.Helper()
	out, status := run(t, `set -e
tar -C "$0" -c --exclude=./bin --exclude=./.git . | tar -x
git init -q; git add -A; git -c user.name=test -c user.email=test@example.org commit -qm all
for part in `+strings.Join(partsOfGate(t), " ")+`; do scripts/gate-inputs.sh $part | sed "s/.*\t/$part /"; done`)
	if status != 0 {
		t.Fatal(out)
	}
	inputs := map[string][]string{}
	for line := range strings.Lines(out) {
		part, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		inputs[part] = append(inputs[part], file)
	}
	return inputs
}

// A part would keep an outdated result, if tests/gate/inputs.txt withheld a file that the part compiles.
func TestEachPartHasTheFilesThatItCompiles(t *testing.T) {
	inputs := inputsOfParts(t)
	readers := map[string][]string{}
	libraries := map[string][]string{} // the files of each package, without its tests
	for part, files := range inputs {
		for _, file := range files {
			readers[file] = append(readers[file], part)
		}
	}
	for _, file := range inputs["lint"] {
		if path.Ext(file) == ".go" && !strings.HasSuffix(file, "_test.go") {
			libraries[path.Dir(file)] = append(libraries[path.Dir(file)], file)
		}
	}
	need := func(part, file, cause string) {
		if inputs[part] != nil && !slices.Contains(readers[file], part) {
			t.Errorf("tests/gate/inputs.txt does not give %s to the part %s, but %s", file, part, cause)
		}
	}

	imports := regexp.MustCompile(`(?m)^\t(?:\w+ )?"mknet/(.*)"$`)
	markers := regexp.MustCompile(`(?m)^(?:\tsuite\.(?:Target\(t, "(\w+)"|Package\("(\w+)"|(Slow)\()|func (Fuzz))`)
	targets := strings.NewReplacer("Slow", "integration", "Fuzz", "fuzz")
	for _, file := range inputs["lint"] {
		if path.Ext(file) != ".go" || path.Dir(file) == "tests/ci" {
			continue
		}
		text, err := os.ReadFile(filepath.Join(repository, file))
		if err != nil {
			t.Fatal(err)
		}
		for _, marker := range markers.FindAllStringSubmatch(string(text), -1) {
			need(targets.Replace(strings.Join(marker[1:], "")), file, "it has a test of that part")
		}
		for _, imported := range imports.FindAllStringSubmatch(string(text), -1) {
			for _, library := range libraries[imported[1]] {
				for _, part := range readers[file] {
					need(part, library, file+" imports it")
				}
			}
		}
	}
}
