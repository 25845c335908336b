package docs

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// block is a fenced code block of a page.
type block struct {
	line     int
	section  string // the last "## " heading before it
	heading  string // the last "## " or "### " heading before it
	language string
	text     string
	notRun   bool // the line above it says why no test can run it
}

var notRun = regexp.MustCompile(`^<!-- not run: \S.* -->$`)

// parseBlocks also finds the indented blocks of a list.
func parseBlocks(page string) (blocks []block) {
	var section, heading, above, indent string
	inside := false
	for i, line := range strings.Split(page, "\n") {
		trimmed := strings.TrimSpace(line)
		language, fence := strings.CutPrefix(trimmed, "```")
		switch {
		case fence && inside:
			inside = false
		case fence:
			inside = true
			indent, _, _ = strings.Cut(line, "`")
			blocks = append(blocks, block{
				line:     i + 1,
				section:  section,
				heading:  heading,
				language: language,
				notRun:   notRun.MatchString(above),
			})
		case inside:
			blocks[len(blocks)-1].text += strings.TrimPrefix(line, indent) + "\n"
		case strings.HasPrefix(line, "## "):
			section = strings.TrimPrefix(line, "## ")
			heading = section
		case strings.HasPrefix(line, "### "):
			heading = strings.TrimPrefix(line, "### ")
		}
		above = trimmed
	}
	return blocks
}

// Blocks returns the code blocks of a language from a heading to the end of a page, as one
// text. It leaves out those below a line `<!-- not run: REASON -->`.
func Blocks(t *testing.T, page, heading, language string) string {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	_, rest, found := strings.Cut(string(text), heading)
	if !found {
		t.Fatalf("%s has no heading %q", page, heading)
	}
	var script strings.Builder
	for _, b := range parseBlocks(rest) {
		if b.language == language && !b.notRun {
			script.WriteString(b.text)
		}
	}
	return script.String()
}

// WantOutput checks that out has each line of a page's text blocks, apart from times and
// generations.
func WantOutput(t *testing.T, page, out string) {
	t.Helper()
	varying := regexp.MustCompile(`^Jan 31 \S+|\b[0-9a-f]{12}\n`)
	generation := regexp.MustCompile(`(mkv|MK-|mknet )[0-9a-f]{11,}`) // in the names of links and rules
	out = generation.ReplaceAllString(out, "${1}X")
	for line := range strings.Lines(generation.ReplaceAllString(Blocks(t, page, "", "text"), "${1}X")) {
		// The trace of `bash -x` repeats the arguments of echo, so it does not count.
		printed := regexp.MustCompile(`(?m)^([^+\n].*)?` + regexp.QuoteMeta(varying.ReplaceAllString(line, "")))
		if !printed.MatchString(out) {
			t.Fatalf("%q is missing in:\n%s", line, out)
		}
	}
}
