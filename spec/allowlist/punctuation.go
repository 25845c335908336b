package allowlist

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"mknet/internal/text/lazyre"
)

// This file finds text that is valid as an entry, but that its writer has hardly meant as one.

var (
	errStar    = errors.New("may be a bullet or a footnote, but would open every site: remove it, or write *:443")
	errComment = errors.New("may be part of a comment: begin a comment with '#', and separate entries by commas")
	errProse   = errors.New("looks like prose: put '#' before a comment, or give a name without a dot its port, as in db:443")
	errMark    = errors.New("has punctuation around or in place of a name: '!' begins a denial, and '#' a comment")
	errQuote   = errors.New("has a quote without its partner, which may begin a comment: remove it, or use '#'")
	errVerdict = errors.New("stands beside a word that may say whether it is allowed: " +
		"keep only the entries, and write a denial as !name")
	errColumn = errors.New("is the heading of a table, and another column may forbid a row: write one entry a line")
	errDot    = errors.New("may be the end of the word before it: remove the space, or let it begin a line")
	errHosts  = errors.New("blocks the next name in a hosts file, but a list would allow that name: remove the line")

	// commentGap also matches a quote between spaces, which begins a comment in Vim and Basic.
	commentGap = lazyre.New(` ["']?;|[,;]; | ["'] `)
	plainWord  = lazyre.New(`^[\pL\pM\pN_-]+\.?$`)
	// verdict matches the words of a table's column. On a line of its own, such a word is a name.
	verdict = lazyre.New(`(?i)^(((dis)?allow|den[yi]|(un)?block|reject|drop|ban+|forbid+|permit+|exclud|` +
		`disabl|revok|remov|expir|inactiv)(e|e?d|en)?|true|false|yes|no|off)\.?$`)
	// nameColumn matches the heading of a table's column with names.
	nameColumn = lazyre.New(`(?i)^(domain|fqdn|host|site|url|destination|name)[_-]?(name)?s?$`)
	// marked matches "-name", "_name_", and words such as "--", "::" and "*/".
	marked = lazyre.New(`^-|^_.*_$|^[_:]+$|^\*/+$`)
)

// doubtOf judges the words of one item. rest is the remainder of its line.
func doubtOf(words, rest []word, afterEntry bool) error {
	w := words[0]
	beforeWord := len(rest) > 0
	beginsItalics := beforeWord && strings.HasPrefix(w.text, "_") && strings.HasSuffix(rest[0].text, "_")
	inSentence := (afterEntry && !hasComma(w.before)) || (beforeWord && !hasComma(w.after))
	isPlain := len(words) == 1 && plainWord.MatchString(w.text) && !strings.EqualFold(w.text, "localhost")
	switch {
	case slices.ContainsFunc(words, word.mayBeComment):
		return errComment
	case w.isBareStar() && (inSentence || strings.Contains(w.after, " ;")):
		return errStar
	case marked.MatchString(w.text), beginsItalics:
		return errMark
	case isPlain && (inSentence || strings.HasSuffix(w.before, "; ")):
		return errProse
	case afterEntry && !hasComma(w.before) && strings.LastIndex(w.text, ".") == 0:
		return errDot
	case w.text == "0.0.0.0" && beforeWord && !hasComma(w.after):
		return errHosts
	}
	return nil
}

// doubtLine marks the first item of a line that may mean something else as a whole.
func doubtLine(line string, items []item) {
	isVerdict := func(it item) bool { return verdict.MatchString(it.words[0]) }
	switch {
	case len(items) == 0 || items[0].doubt != nil:
	case len(items) > 1 && slices.ContainsFunc(items, isVerdict):
		items[0].doubt = errVerdict
	case hasLoneQuote(line):
		items[0].doubt = errQuote
	}
}

// doubtHeading marks the first line of a text if it names the columns of a table.
func doubtHeading(items []item) {
	end := slices.IndexFunc(items, func(it item) bool { return it.line != items[0].line })
	isName := func(it item) bool { return !plainWord.MatchString(it.words[0]) }
	isHeading := func(it item) bool { return nameColumn.MatchString(it.words[0]) }
	if end < 2 || slices.ContainsFunc(items[:end], isName) || !slices.ContainsFunc(items[:end], isHeading) {
		return
	}
	for i := end + 1; i < len(items); i++ {
		if items[i].line == items[i-1].line && isName(items[i]) != isName(items[i-1]) {
			items[0].doubt = cmp.Or(items[0].doubt, errColumn)
		}
	}
}

// hasLoneQuote reports whether a quote without its partner may begin a comment. One behind the last entry cannot.
func hasLoneQuote(line string) bool {
	entries := strings.TrimRight(line, separators)
	isOpen := func(text, quote string) bool { return strings.Count(text, quote)%2 == 1 }
	return slices.ContainsFunc([]string{`"`, "'"}, func(quote string) bool {
		return isOpen(line, quote) && (entries == "" || isOpen(entries, quote))
	})
}

// doubtStars finds bullets that stand alone: an empty one, or those of a list that was split into its words.
func doubtStars(items []item, hasBullets bool) {
	var stars []*item
	for i := range items {
		if items[i].bareStar {
			stars = append(stars, &items[i])
		}
	}
	if hasBullets || (len(stars) > 1 && len(stars) < len(items)) {
		for _, star := range stars {
			star.doubt = errStar
		}
	}
}

func hasComma(gap string) bool { return strings.ContainsAny(gap, ",;") }

// mayBeComment is false for "a;b" and "a; b". In INI and zone files, "a ; b" has a comment.
func (w word) mayBeComment() bool {
	if w.first {
		return commentGap.MatchString(" " + w.before)
	}
	return commentGap.MatchString(w.before)
}

func (w word) isBareStar() bool {
	quotedBy := func(quote string) bool {
		return strings.HasSuffix(w.before, quote) && strings.HasPrefix(w.after, quote)
	}
	return w.text == "*" && !quotedBy(`"`) && !quotedBy("'")
}

// doubtOfSymbols is needed because the mapping of browsers turns quotes, dashes and emoji into valid labels.
func doubtOfSymbols(host string) error {
	const inNames = "。．｡·・͵׳״་" // other dots, and the exceptions of RFC 5892 section 2.6
	for i, c := range host {
		isLetter := unicode.In(c, unicode.L, unicode.M, unicode.Nd, unicode.Nl, unicode.Cf)
		strikesThrough := '\u0335' <= c && c <= '\u0338'
		if c <= '~' || (isLetter && !strikesThrough) || (i > 0 && strings.ContainsRune(inNames, c)) {
			continue
		}
		return fmt.Errorf("%#U is no letter of an international name: remove it, or write the name's ASCII form (xn--)", c)
	}
	return nil
}

// foreignForms explain a word that is no entry by the format from which it comes.
var foreignForms = []struct {
	pattern lazyre.Regexp
	cause   string
}{
	{lazyre.New(`^(/\*|<!--|%)|-->$`), "a list has no such comments: put '#' before each line"},
	{lazyre.New(`^[^/]*#|^//`), "a comment needs a line of its own, or a space and '#' before it"},
	{lazyre.New(`^(~|\^|-\*|<(s|del)>)`), "a list cannot strike out an entry: remove it, or write a denial as !name"},
	{lazyre.New(`^!$`), "a denial has no space behind its '!'"},
	{lazyre.New(`\|`), "a list has no table: keep only the column with the entries"},
	{lazyre.New(`^\[[xX]?\]?$`), "is a check box, or an array that is not the whole list: keep only the entries"},
	{lazyre.New(`\]\(`), "is a link of Markdown: keep only the name"},
	{lazyre.New(`^\$`), "is a variable that nothing has replaced"},
	{lazyre.New(`^[^.:]*:$|^[{}]|^[\w-]*=`), "is a heading or a key: a list has only entries and '#' comments, and a policy has the keys egress and ingress"},
	{lazyre.New(`^\(|\)$`), "looks like a remark: put '#' before a comment"},
	{lazyre.New(`^(\d+\.){3}\d+-[\d.]+(:|$)`), "a list has no ranges of addresses: write a network, such as 192.0.2.0/28"},
}

// foreignCause returns nil if the word has no known form.
func foreignCause(word string) error {
	for _, form := range foreignForms {
		if form.pattern.MatchString(word) {
			return errors.New(form.cause)
		}
	}
	return nil
}
