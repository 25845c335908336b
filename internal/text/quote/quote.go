// Package quote keeps the names that others have chosen from acting in an operator's shell
// or terminal.
package quote

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"
)

const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-./:,@+%"

// IsPlain reports whether sh, bash, zsh and fish read s, and each beginning of it, as it stands.
func IsPlain(s string) bool {
	return s != "" && s[0] != '%' && strings.Trim(s, plain) == "" // fish expands %self
}

// Word returns s as one word for those shells. It shows control characters as Line does.
func Word(s string) string {
	if IsPlain(s) {
		return s
	}
	// fish obeys a backslash also between single quotes.
	return "'" + strings.NewReplacer(`'`, `'\''`, `\`, `'\\'`).Replace(Line(s)) + "'"
}

// Line escapes the characters that a terminal would obey. Quotes and backslashes stay, so a
// command in s keeps its meaning.
func Line(s string) string { return escape(s, "") }

// Lines is like Line, but keeps line ends and tabs.
func Lines(s string) string { return escape(s, "\n\t") }

func escape(s, keep string) string {
	var out strings.Builder
	for _, c := range s {
		if strconv.IsPrint(c) || strings.ContainsRune(keep, c) {
			out.WriteRune(c)
		} else {
			out.WriteString(strings.Trim(strconv.QuoteRune(c), "'"))
		}
	}
	return out.String()
}

// Domain writes unusual bytes of a guest's name as in zone files (RFC 1035 section 5.1). The
// result is one word, and means nothing to a terminal, to HTML or in a policy.
func Domain(name string) string {
	var b strings.Builder
	for _, c := range []byte(name) {
		if 'a' <= c && c <= 'z' || '0' <= c && c <= '9' || c == '.' || c == '-' || c == '_' {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, `\%03d`, c)
		}
	}
	return b.String()
}

// Visible is like Line. But if it escapes a character, it also escapes quotes and backslashes.
func Visible(s string) string {
	if utf8.ValidString(s) && !strings.ContainsFunc(s, func(c rune) bool { return !strconv.IsPrint(c) }) {
		return s
	}
	quoted := strconv.Quote(s)
	return quoted[1 : len(quoted)-1]
}

// Some lists the first of many names as Words, so that a message stays on one line.
func Some(names []string) string {
	const most = 8
	var words []string
	for _, name := range names[:min(len(names), most)] {
		words = append(words, Word(name))
	}
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(words, ", "), len(names)-most)
	}
	return strings.Join(words, ", ")
}
