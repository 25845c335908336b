package docs

import (
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// maxPages keeps the manual short. A new subject is a section of a page.
const maxPages = 15

func filesLike(t *testing.T, pattern string) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(repository, pattern))
	if err != nil || len(files) == 0 {
		t.Fatalf("no file is like %s: %v", pattern, err)
	}
	return files
}

func TestReadmeListsEachPage(t *testing.T) {
	pages := filesLike(t, "docs/*.md")
	if len(pages) > maxPages {
		t.Errorf("the manual has %d pages, want at most %d", len(pages), maxPages)
	}
	_, index, _ := strings.Cut(read(t, repository+"/README.md"), "\n## Manual\n")
	for _, page := range pages {
		if !strings.Contains(index, "("+pageName(page)+")") {
			t.Errorf("the README's table lacks %s", pageName(page))
		}
	}
}

// Each page has a purpose, an example, details and limits, in this order.
func TestPagesHaveOneForm(t *testing.T) {
	titleAndPurpose := regexp.MustCompile(`\A# .+\n\n[^#\n]`)
	heading := regexp.MustCompile(`(?m)^## (.*)`)
	for _, page := range filesLike(t, "docs/*.md") {
		text := read(t, page)
		sections := heading.FindAllStringSubmatch(text, -1)
		isExample := func(b block) bool { return b.section == sections[0][1] && b.language == "sh" }
		switch {
		case !titleAndPurpose.MatchString(text):
			t.Errorf("%s: want a title, and then a paragraph with the purpose", pageName(page))
		case len(sections) < 3:
			t.Errorf("%s: want sections for an example, details and limits", pageName(page))
		case !strings.HasPrefix(sections[0][1], "Example: ") || !slices.ContainsFunc(parseBlocks(text), isExample):
			t.Errorf(`%s: want a first section "Example: ..." with an sh block`, pageName(page))
		case sections[len(sections)-1][1] != "Limits":
			t.Errorf(`%s: want a last section "Limits"`, pageName(page))
		}
	}
}

// With -y alone, apt removes each package that conflicts. Debian's containerd would remove Docker.
func TestExamplesRemoveNoPackage(t *testing.T) {
	install := regexp.MustCompile(`apt(-get)? install.*`)
	eachBlock(t, func(_ string, b block) error {
		for _, command := range install.FindAllString(b.text, -1) {
			if !strings.Contains(command, "--no-remove") {
				return fmt.Errorf("%q lacks --no-remove", command)
			}
		}
		return nil
	})
}

// scripts/pictures.sh writes the hash of a picture's source into the picture.
func TestPicturesFollowTheirSources(t *testing.T) {
	for _, source := range filesLike(t, "docs/pictures/*") {
		picture := strings.TrimSuffix(source, filepath.Ext(source)) + ".svg"
		hash := fmt.Sprintf("%x", sha256.Sum256([]byte(read(t, source))))
		if source != picture && !strings.Contains(read(t, picture), hash) {
			t.Errorf("%s has changed: run make pictures", pageName(source))
		}
	}
}
