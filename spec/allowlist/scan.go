package allowlist

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"mknet/internal/text/lazyre"
	"mknet/spec/policy"
)

const (
	separators = `,;"' `
	// maxWordBytes leaves room for a signed URL.
	maxWordBytes = 64 << 10
)

var (
	commaInURL = lazyre.New(`://(\S*\?\S*[,;]\S|[^\s/@,;]*:\d*[^\s\d/@,;\]][^\s/@]*[,;][^\s/]*@)`)
	// morePorts matches the word behind the comma in "example.org:80,443".
	morePorts = lazyre.New(`^:?\d+(-\d+)?(/[A-Za-z]+)*$`)
	// divider matches a line that only parts others in Markdown or YAML.
	divider = lazyre.New("^(([-*_=] *){3,}|```\\w*)$")
	// bullet has no check mark and no cross, because these may exclude an entry. Word writes U+F0B7.
	bullet = lazyre.New(`^([-*+•◦‣⁃∙·▪●■–—\x{f0b7}]|\d+[.)])$`)
)

// word is a part of a line, with the separators on both of its sides.
type word struct {
	before, text, after string
	first               bool // of its line
}

// item is the text of one entry.
type item struct {
	line     int      // from 1, counted over all texts
	place    int      // the line in its own text; 0 if that has only one
	words    []string // the entry, and its further ports
	doubt    error    // why the item and the rest of its line may be no entries
	bareStar bool     // a '*' without quotes
}

func (it item) explain(err error) error {
	return atLine(it.place, fmt.Errorf("%.80q: %w", withoutSecrets(strings.Join(it.words, ",")), err))
}

func atLine(place int, err error) error {
	if place == 0 {
		return err
	}
	return fmt.Errorf("line %d: %w", place, err)
}

// scanner divides texts into items.
type scanner struct {
	items          []item
	lines, entries int
	maxEntries     int
	bullets        map[string]bool
	loneQuote      bool // an earlier line has had nothing else
	cleaned        bool // see List.Cleaned
}

func scan(texts []string, maxEntries int) (_ []item, cleaned bool, _ error) {
	s := scanner{maxEntries: maxEntries, bullets: map[string]bool{}}
	for i, text := range texts {
		if i+1 < len(texts) && slices.Contains([]string{"#", ";", "//"}, text) {
			return nil, false, fmt.Errorf("%q: the shell has split a comment into words: pass the list with -f", text)
		}
		s.cleaned = s.cleaned || hasMarks(text)
		first := len(s.items)
		if err := s.scanText(plainText(text)); err != nil {
			return nil, false, err
		}
		doubtHeading(s.items[first:])
	}
	if s.bullets["+"] && s.bullets["-"] {
		return nil, false, errors.New("lines begin with both '+' and '-', as in a diff: keep only the entries to allow")
	}
	doubtStars(s.items, s.bullets["*"] || (len(s.bullets) > 0 && len(s.items) > 1))
	return s.items, s.cleaned || len(s.bullets) > 0, nil
}

func (s *scanner) scanText(text string) error {
	severalLines := strings.Contains(text, "\n")
	place := 0
	for line := range strings.SplitSeq(text, "\n") {
		s.lines++
		if severalLines {
			place++
		}
		if line == "" || divider.MatchString(line) {
			continue
		}
		words, err := s.split(withoutEmphasis(line))
		if err != nil {
			return atLine(place, err)
		}
		if len(words) == 0 && hasLoneQuote(line) { // as around a comment of Python
			s.loneQuote = true
		}
		first := len(s.items)
		s.addItems(words, place)
		doubtLine(line, s.items[first:])
		if s.loneQuote && len(s.items) > first {
			s.items[first].doubt = cmp.Or(s.items[first].doubt, errQuote)
		}
		if s.entries > s.maxEntries {
			return s.tooLong(s.entries)
		}
	}
	return nil
}

func (s *scanner) tooLong(counted int) error {
	return fmt.Errorf("the list has more than %d entries (at least %d), and at most %d different names fit",
		s.maxEntries, counted, policy.MaxDomains)
}

func (s *scanner) split(line string) (words []word, _ error) {
	before, rest := cutSeparators(line)
	for rest != "" {
		end := strings.IndexAny(rest, separators)
		if end < 0 {
			end = len(rest)
		}
		if end > maxWordBytes {
			return nil, fmt.Errorf("an entry has at most %d bytes", maxWordBytes)
		}
		if len(words) > 2*s.maxEntries { // each entry may have a bullet
			return nil, s.tooLong(s.entries + (len(words)+1)/2)
		}
		w := word{before: before, text: rest[:end], first: len(words) == 0}
		w.after, rest = cutSeparators(rest[end:])
		words = append(words, w)
		before = w.after
	}
	if commaInURL.MatchString(line) { // the text is not quoted, because it may be a password
		return nil, errors.New("a comma in the password or query of a URL could begin another entry: write only the site, or put a space behind the URL")
	}
	return words, nil
}

func cutSeparators(text string) (gap, rest string) {
	rest = strings.TrimLeft(text, separators)
	return text[:len(text)-len(rest)], rest
}

// addItems takes the words of one line. Its first bullet may come again, because YAML and shells fold lines.
func (s *scanner) addItems(words []word, place int) {
	first := len(s.items)
	lineBullet := ""
	afterEntry := false
	for len(words) > 0 {
		kind := bulletOf(words)
		if kind != "" && (len(s.items) == first || kind == lineBullet) {
			s.bullets[kind] = true
			lineBullet = kind
			afterEntry = false
			words = words[1:]
			continue
		}
		w := words[0]
		it := item{line: s.lines, place: place, words: []string{w.text}, bareStar: w.isBareStar()}
		n := 1
		for n < len(words) && morePorts.MatchString(words[n].text) {
			it.words = append(it.words, words[n].text)
			n++
		}
		it.doubt = doubtOf(words[:n], words[n:], afterEntry)
		if lineBullet == "*" && !afterEntry && strings.HasPrefix(w.text, ".") {
			it.doubt = errDot
		}
		s.items = append(s.items, it)
		s.entries += n
		afterEntry = true
		words = words[n:]
	}
}

// bulletOf returns the kind of the bullet with which the words begin, or "". All numbers are one kind.
func bulletOf(words []word) string {
	w := words[0]
	leadsEntry := len(words) > 1 && strings.HasPrefix(w.after, " ") && !hasComma(w.after)
	empty := len(words) == 1 && w.text != "*"
	if (leadsEntry || empty) && bullet.MatchString(w.text) && !w.mayBeComment() {
		return strings.TrimLeft(w.text, "0123456789")
	}
	return ""
}
