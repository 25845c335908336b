// Package shellwords converts between a command's words and its text for a POSIX shell.
package shellwords

import (
	"errors"
	"slices"
	"strings"

	"mknet/internal/text/quote"
)

// ofShell are the first words that only a shell can run.
var ofShell = strings.Fields("! . : [[ { alias case cd command eval exec exit export for if read readonly set " +
	"shift source trap type ulimit umask unset until wait while")

const (
	blanks = " \t"
	// special characters make a shell do more than split words.
	special = "|&;<>()$`*?[#~\n"
)

// Command returns the words of text. If text has more than words and quotes, /bin/sh gets it. So a plain
// command runs also in a child without a shell, and gets its signals directly.
func Command(text string) ([]string, error) {
	text = strings.TrimLeft(text, blanks+"\n")
	if text == "" {
		return nil, errors.New("the command is empty")
	}
	first := strings.FieldsFunc(text, func(c rune) bool { return strings.ContainsRune(blanks, c) })[0]
	setsVariable := strings.Contains(first, "=") && first[0] != '\''
	words, plain := split(text)
	if !plain || setsVariable || slices.Contains(ofShell, first) {
		return []string{"/bin/sh", "-c", text}, nil
	}
	return words, nil
}

// split returns false if text needs a shell, also to find a mistake in it.
func split(text string) (words []string, plain bool) {
	for text = strings.TrimLeft(text, blanks); text != ""; text = strings.TrimLeft(text, blanks) {
		var word strings.Builder
		for text != "" && !strings.Contains(blanks, text[:1]) {
			var part string
			part, text, plain = cutPart(text)
			if !plain {
				return nil, false
			}
			word.WriteString(part)
		}
		words = append(words, word.String())
	}
	return words, true
}

// cutPart takes one byte or one quoted text from the start of text.
func cutPart(text string) (part, rest string, plain bool) {
	switch text[0] {
	case '\'':
		return strings.Cut(text[1:], "'")
	case '"':
		part, rest, closed := strings.Cut(text[1:], `"`)
		return part, rest, closed && !strings.ContainsAny(part, "$`\\")
	case '\\':
		if len(text) == 1 || text[1] == '\n' {
			return "", "", false
		}
		return text[1:2], text[2:], true
	}
	return text[:1], text[1:], !strings.Contains(special, text[:1])
}

// Join is the inverse of Command. Unlike quote.Word, it keeps each byte.
func Join(words []string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		actsAsFirst := i == 0 && (strings.Contains(word, "=") || slices.Contains(ofShell, word))
		quoted[i] = word
		if !quote.IsPlain(word) || actsAsFirst {
			quoted[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
	}
	return strings.Join(quoted, " ")
}
