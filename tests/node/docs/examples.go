package docs

import "strings"

// Example is an sh block of a page.
type Example struct {
	Line   int
	Text   string
	NotRun string // the page's reason why no test can run it
}

// Examples returns all sh blocks of a page's text.
func Examples(page string) (all []Example) {
	lines := strings.Split(page, "\n")
	for _, b := range parseBlocks(page) {
		if b.language != "sh" {
			continue
		}
		example := Example{Line: b.line, Text: b.text}
		if b.notRun {
			_, reason, _ := strings.Cut(lines[b.line-2], "not run: ")
			example.NotRun = strings.TrimSuffix(reason, " -->")
		}
		all = append(all, example)
	}
	return all
}
