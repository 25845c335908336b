package ci

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// wordsIn returns the words of each match's first group in a file of the repository.
func wordsIn(t *testing.T, file, pattern string) []string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repository, file))
	if err != nil {
		t.Fatal(err)
	}
	var words []string
	for _, found := range regexp.MustCompile(pattern).FindAllSubmatch(text, -1) {
		words = append(words, regexp.MustCompile(`[a-z][a-z0-9-]*`).FindAllString(string(found[1]), -1)...)
	}
	return words
}

func wantSame(t *testing.T, what string, got, want []string) {
	t.Helper()
	if len(want) == 0 || !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
		t.Errorf("%s has %q, want %q", what, got, want)
	}
}

func TestHelpFitsOnOneScreen(t *testing.T) {
	out, status := run(t, `make --no-print-directory -C "$0" help`)
	lines := strings.Split(strings.TrimSpace(out), "\n")
	isWide := func(line string) bool { return len(line) > 80 }
	if status != 0 || len(lines) > 24 || slices.ContainsFunc(lines, isWide) || !strings.Contains(out, "  test ") {
		t.Errorf("status %d, want at most 24 lines of 80 columns:\n%s", status, out)
	}
}

func TestPagesListEachPartOfTheGate(t *testing.T) {
	gate := partsOfGate(t)
	table := wordsIn(t, "CONTRIBUTING.md", "(?m)^\\|[^|]*\\| `make ([a-z0-9-]+)` \\|")
	wantSame(t, "the table of CONTRIBUTING.md", table, gate)
	for _, target := range wordsIn(t, "docs/tested.md", "`make ([a-z0-9-]+)`") {
		if !slices.Contains(gate, target) && target != "release" && target != "bench" {
			t.Errorf("docs/tested.md names make %s, which the gate does not run", target)
		}
	}
}

func TestWorkflowRunsEachTarget(t *testing.T) {
	const workflow = ".github/workflows/ci.yml"
	eachChange := wordsIn(t, ".ci/run", `make --keep-going (.*)`)
	sharded := slices.Compact(wordsIn(t, workflow, `\{target: (.*), shard`))
	wantSame(t, "the workflow for a change", append(wordsIn(t, workflow, `target: \[(.*)\]`), sharded...), eachChange)

	rest := slices.DeleteFunc(partsOfGate(t), func(target string) bool { return slices.Contains(eachChange, target) })
	wantSame(t, "the weekly workflow", wordsIn(t, workflow, `target:\n([^\]]*)`), rest)
}

func TestPagesNameRealTargets(t *testing.T) {
	targets := wordsIn(t, "Makefile", `(?m)^([a-z][a-z0-9 -]*):`)
	err := fs.WalkDir(os.DirFS(repository), ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case slices.Contains([]string{".git", "bin", "testdata"}, entry.Name()) && entry.IsDir():
			return fs.SkipDir
		case !slices.Contains([]string{".md", ".go", ".sh", ".txt"}, filepath.Ext(path)):
			return nil
		}
		names := wordsIn(t, path, "`make ([a-z][a-z0-9-]*)[` ]")
		if filepath.Ext(path) == ".md" {
			names = append(names, wordsIn(t, path, `(?m)^make ([a-z][a-z0-9-]*)(?:$| +[#A-Z])`)...)
		}
		for _, name := range names {
			if !slices.Contains(targets, name) {
				t.Errorf("%s names the target %s, which the Makefile lacks", path, name)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
