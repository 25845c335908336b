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
func Line(s string) string { return escape(s, strconv.IsPrint) }

// Lines is like Line, but keeps line ends and tabs.
func Lines(s string) string {
	return escape(s, func(c rune) bool { return strconv.IsPrint(c) || c == '\n' || c == '\t' })
}

// Joined is like Line, but puts "; " between the lines of s, such as those of joined errors.
func Joined(s string) string {
	return Line(strings.Join(strings.FieldsFunc(s, func(c rune) bool { return c == '\n' || c == '\r' }), "; "))
}

// ASCII is like Line, but returns only ASCII, and at most 256 bytes. So a look-alike letter in a key shows.
func ASCII(s string) string {
	const most = 256
	s = escape(s[:min(len(s), most)], func(c rune) bool { return ' ' <= c && c <= '~' })
	return s[:min(len(s), most)]
}

// escape writes invalid bytes, and the characters that it must not keep, as Go does.
func escape(s string, keep func(rune) bool) string {
	if !strings.ContainsFunc(s, func(c rune) bool { return c < ' ' || c > '~' }) {
		return s
	}
	var out strings.Builder
	for char := range strings.SplitSeq(s, "") {
		c, _ := utf8.DecodeRuneInString(char)
		if !keep(c) || !utf8.ValidString(char) {
			char = strings.Trim(strconv.QuoteToASCII(char), `"`)
		}
		out.WriteString(char)
	}
	return out.String()
}

// Domain writes unusual bytes of a guest's name as in zone files (RFC 1035 section 5.1). The
// result is one word, and means nothing to a terminal, to HTML or in a policy.
func Domain(name string) string {
	isUnusual := func(c rune) bool {
		return !('a' <= c && c <= 'z' || '0' <= c && c <= '9' || c == '.' || c == '-' || c == '_')
	}
	if !strings.ContainsFunc(name, isUnusual) {
		return name
	}
	var b strings.Builder
	for _, c := range []byte(name) {
		if !isUnusual(rune(c)) {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, `\%03d`, c)
		}
	}
	return b.String()
}

// Some lists the first of many names as Words, so that a message stays on one line.
func Some(names []string) string {
	var words []string
	for _, name := range names {
		words = append(words, Word(name))
	}
	return First(8, words)
}

// First lists at most so many words as they are, and counts the others.
func First(most int, words []string) string {
	if len(words) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(words[:most], ", "), len(words)-most)
	}
	return strings.Join(words, ", ")
}
