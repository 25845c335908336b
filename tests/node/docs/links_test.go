package docs

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const repository = "../../.."

// TestPaths makes sure that the pages name only files and headings that exist.
func TestPaths(t *testing.T) {
	named := regexp.MustCompile("`((?:mk-cni|mknetd|shim|mk-agent|internal|spec|tests|deploy|docs)/[^ `*]*)`")
	link := regexp.MustCompile(`\]\(([^):#]*)(?:#([^)]+))?\)`)
	for _, page := range sources(t, ".md") {
		text := read(t, page)
		for _, found := range named.FindAllStringSubmatch(text, -1) {
			if _, err := os.Stat(filepath.Join(repository, found[1])); err != nil {
				t.Errorf("%s: %v", page, err)
			}
		}
		for _, found := range link.FindAllStringSubmatch(text, -1) {
			target := page
			if found[1] != "" {
				target = filepath.Join(filepath.Dir(page), found[1])
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s: %v", page, err)
			} else if found[2] != "" && !slices.Contains(anchors(read(t, target)), found[2]) {
				t.Errorf("%s: %s has no heading %q", page, target, found[2])
			}
		}
	}
}

// TestPagesInCode makes sure that messages, comments and units name only pages and headings that exist.
func TestPagesInCode(t *testing.T) {
	page := regexp.MustCompile(`\b((?:docs|docs/reference|spec)/[a-z-]+\.md)(?:#([a-z0-9-]+))?`)
	for _, file := range sources(t, ".go", ".c", ".h", ".sh", ".yaml", ".service", ".config", "") {
		for _, found := range page.FindAllStringSubmatch(read(t, file), -1) {
			text, err := os.ReadFile(filepath.Join(repository, found[1]))
			if err != nil {
				t.Errorf("%s: %v", file, err)
			} else if found[2] != "" && !slices.Contains(anchors(string(text)), found[2]) {
				t.Errorf("%s: %s has no heading %q", file, found[1], found[2])
			}
		}
	}
}

// anchors returns the link targets of a page's headings, as GitHub makes them.
func anchors(text string) (all []string) {
	punctuation := regexp.MustCompile(`[^\w -]`)
	for _, heading := range regexp.MustCompile(`(?m)^#+ (.*)`).FindAllStringSubmatch(text, -1) {
		all = append(all, strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(heading[1]), ""), " ", "-"))
	}
	return all
}

// sources lists the files with these extensions, without built ones and test data.
func sources(t *testing.T, extensions ...string) (files []string) {
	t.Helper()
	err := filepath.WalkDir(repository, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains([]string{".git", "bin", "testdata"}, d.Name()):
			return filepath.SkipDir
		case d.Type().IsRegular() && slices.Contains(extensions, filepath.Ext(path)):
			files = append(files, path)
		}
		return nil
	})
	if err != nil || len(files) == 0 {
		t.Fatalf("no files with %q: %v", extensions, err)
	}
	return files
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
