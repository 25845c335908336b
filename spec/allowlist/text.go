package allowlist

import (
	"encoding/json"
	"strings"
	"unicode"

	"mknet/internal/text/lazyre"
	"mknet/internal/text/textfile"
)

var (
	// policyKey matches a key of a policy in YAML or JSON, or an empty object. "ingress:80" is an entry.
	policyKey = lazyre.New(`(?i)(^|[\s{,"'])((e|in)gres\w*|deny|kind|apiVersion)["']?\s*:([^\d*]|$)|^\s*\{\s*\}`)
	// fenceLine matches the lines around an array that was copied from Markdown.
	fenceLine = lazyre.New("(?m)^```(json|yaml)?$")
	// quotedLines matches several lines inside one pair of quotes, as from a file of variables.
	quotedLines = lazyre.New(`^("[^"']*\n[^"']*"|'[^"']*\n[^"']*')$`)
	// bracketedAddress matches a text that begins with an IPv6 address, and so is no array.
	bracketedAddress = lazyre.New(`^\[([[:xdigit:]]*:[[:xdigit:]]*:|[\d./]+\])`)
)

// IsList tells a file with a list from one with a policy. A file without an entry is no list.
// A file that is neither counts as a list, because the errors of Parse explain both.
func IsList(file []byte) bool {
	text := withoutComments(textfile.Decode(file))
	return strings.TrimSpace(text) != "" && !policyKey.MatchString(text)
}

// IsEmpty reports whether a file has only comments and white space.
func IsEmpty(file []byte) bool {
	return strings.TrimSpace(withoutComments(textfile.Decode(file))) == ""
}

// marks matches quotes, emphasis, fences, dividers, headings of Markdown, and the comments of other languages.
var marks = lazyre.New("(?m)^[^#\n]*([\"'`]|\\*\\*|(^|\\s)//)|^\\s*(;|##+ \\S|[-*_=]{3})")

// hasMarks reports whether a text needs more cleaning than that of '#' comments. An array of JSON leaves no doubt.
func hasMarks(text string) bool {
	text = textfile.Decode([]byte(text))
	return marks.MatchString(text) && !json.Valid([]byte(text))
}

// ModeLine begins a list that mknetd prints.
const ModeLine = "# mode: "

// IsEmptyList reports whether a file is a list without entries. A failed command in a pipe prints nothing, so
// that is none. Unless any comments count, it must be one that mknetd has printed.
func IsEmptyList(file []byte, anyComments bool) bool {
	return IsEmpty(file) && len(file) > 0 && (anyComments || strings.HasPrefix(textfile.Decode(file), ModeLine))
}

// Withheld returns the comment for an entry that only a person may add; see Need.Risk.
func Withheld(entry, risk string) string { return "# " + entry + " # " + risk }

// plainText returns a list without its comments, and without the brackets of an array.
func plainText(text string) string {
	text = fenceLine().ReplaceAllString(textfile.Decode([]byte(text)), "")
	var array []string // programs and templates write JSON into annotations and labels
	if json.Unmarshal([]byte(text), &array) == nil && array != nil {
		return withoutComments(strings.Join(array, "\n"))
	}
	text = strings.TrimRight(withoutComments(text), "\n")
	body := strings.TrimLeft(text, "\n")
	if strings.HasPrefix(body, "[") && strings.HasSuffix(body, "]") && !bracketedAddress.MatchString(body) {
		return strings.Replace(strings.TrimSuffix(text, "]"), "[", "", 1) // as in YAML, TOML or Python
	}
	if quotedLines.MatchString(body) {
		return strings.ReplaceAll(text, body[:1], "")
	}
	return text
}

// withoutComments keeps the number of each line. It trims the lines, and leaves only ordinary spaces in them.
func withoutComments(text string) string {
	var plain strings.Builder
	for line := range strings.Lines(text) {
		plain.WriteString(withoutComment(strings.Map(ordinarySpace, strings.TrimSpace(line))))
		plain.WriteByte('\n')
	}
	return plain.String()
}

func withoutComment(line string) string {
	if strings.HasPrefix(line, "#") || strings.HasPrefix(line, ";") || strings.HasPrefix(line, "//") {
		return ""
	}
	line, _, _ = strings.Cut(line, " #")
	before, _, _ := strings.Cut(line, " //")
	before = strings.TrimSpace(before)
	lastWord := before[strings.LastIndexAny(before, separators)+1:]
	if lastWord == "*" { // a bullet that has lost its entry must not become one
		return strings.TrimSpace(line)
	}
	return before
}

func ordinarySpace(c rune) rune {
	if unicode.IsSpace(c) {
		return ' '
	}
	return c
}

// withoutEmphasis removes Markdown's marks for bold text and code, if they enclose a word.
func withoutEmphasis(line string) string {
	var plain strings.Builder
	for field := range strings.FieldsSeq(line) {
		text := strings.TrimRight(field, ",;")
		comma := field[len(text):]
		for _, mark := range []string{"**", "`"} {
			inner, opens := strings.CutPrefix(text, mark)
			inner, closes := strings.CutSuffix(inner, mark)
			if opens && closes && strings.Trim(inner, "*") != "" {
				text = inner
			}
		}
		plain.WriteString(text + comma + " ")
	}
	return strings.TrimSpace(plain.String())
}
