package docs

import (
	"os"
	"testing"
)

// NotRun returns the blocks of a section that Blocks leaves out, for a test that has what they need.
func NotRun(t *testing.T, page, section string) (texts []string) {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range parseBlocks(string(text)) {
		if b.section == section && b.notRun {
			texts = append(texts, b.text)
		}
	}
	return texts
}
