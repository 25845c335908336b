// Package gitconfig reads and edits git's configuration, see git-config(1). It does not call git, for two
// reasons: git skips an include if its condition is false, and a job may have replaced the program git.
package gitconfig

import (
	"strings"

	"mknet/internal/text/lazyre"
)

// Line is a line of a file, with its continuations.
type Line struct {
	Section, Key string // in lower case; a header or a comment has no Key
	Subsection   string
	Value        string

	text  string
	plain bool // it and its header have the simple form in which git writes, so no parser reads them otherwise
}

var (
	// anyLine matches a header, a setting, or both. The value ends before a comment.
	anyLine = lazyre.New(`^\s*(?:\[([\w.-]+)(?:\s+"(.*?)")?\])?\s*` +
		`(?:([\w-]+)\s*=?((?:\\.|"(?:\\.|[^"\\])*"|[^"#;\\])*))?`)
	plainHeader  = lazyre.New(`^\[[\w-]+( "[^"\\\pC]+")?\]\n?$`)
	plainSetting = lazyre.New(`^[\t ]*[\w-]+ = ("[^"\\\pC]*"|[^"\\#;\pC]*)\n?$`)
	comment      = lazyre.New(`^[\t ]*([#;].*)?\n?$`)

	unquote = strings.NewReplacer(`\\`, `\`, `\"`, `"`, `"`, "")
)

// Parse keeps each byte of a text in one of its lines.
func Parse(text string) (lines []Line) {
	var header Line
	var whole string
	for part := range strings.Lines(text) {
		whole += part
		if strings.HasSuffix(part, "\\\n") && !comment.MatchString(whole) {
			continue
		}
		line := parseLine(whole, header)
		if line.isHeader() {
			header = line
		}
		lines = append(lines, line)
		whole = ""
	}
	if whole != "" {
		lines = append(lines, parseLine(whole, header))
	}
	return lines
}

func parseLine(text string, header Line) Line {
	match := anyLine().FindStringSubmatch(strings.ReplaceAll(text, "\\\n", ""))
	line := Line{
		Section:    header.Section,
		Subsection: header.Subsection,
		Key:        strings.ToLower(match[3]),
		Value:      unquote.Replace(strings.TrimSpace(match[4])),
		text:       text,
		plain:      header.plain && plainSetting.MatchString(text),
	}
	if line.isHeader() {
		line.Section = strings.ToLower(match[1])
		line.Subsection = match[2]
		line.plain = plainHeader.MatchString(text)
	}
	return line
}

func (l Line) isHeader() bool { return strings.HasPrefix(strings.TrimSpace(l.text), "[") }

// isStructure is true for a line that sets nothing.
func (l Line) isStructure() bool { return l.isHeader() && l.plain || comment.MatchString(l.text) }

// Name returns the name of a setting, as `git config` spells it.
func (l Line) Name() string {
	if l.Subsection == "" {
		return l.Section + "." + l.Key
	}
	return l.Section + "." + l.Subsection + "." + l.Key
}

func (l Line) header() string {
	if l.Subsection == "" {
		return "[" + l.Section + "]\n"
	}
	return "[" + l.Section + ` "` + l.Subsection + `"]` + "\n"
}
