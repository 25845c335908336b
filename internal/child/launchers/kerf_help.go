package launchers

import (
	"slices"
	"strings"

	"mknet/internal/text/lazyre"
)

// KerfHelp is the output of `kerf VERB --help`, in the layout of Python's package click.
type KerfHelp string

var (
	// helpOptions matches the table of options. The texts around it name options too, also those of other verbs.
	helpOptions = lazyre.New(`(?im)^options:\n(?:.+\n?)+`)
	// helpRow matches the names and the value of one option, such as "-k, --kernel TEXT".
	helpRow = lazyre.New(`(?m)^  (-\S+(?: \S+)*)`)
	// helpConsole matches the default of --console. The lines of its text have a deeper indent than the next row.
	helpConsole = lazyre.New(`(?m)^  --console (?:.|\n   )*?\[default:\s+(\w+)\]`)
)

// Lists reports whether the verb has the option, such as "--kernel" or "-k".
func (h KerfHelp) Lists(name string) bool {
	rows := helpRow().FindAllStringSubmatch(helpOptions().FindString(string(h)), -1)
	return slices.ContainsFunc(rows, func(row []string) bool {
		return slices.Contains(strings.Fields(strings.ReplaceAll(row[1], ",", " ")), name)
	})
}

// Console returns the console that kerf chooses by default, or "".
func (h KerfHelp) Console() string {
	found := helpConsole().FindStringSubmatch(string(h))
	if found == nil {
		return ""
	}
	return found[1]
}

// DivideKerfOptions gives each option to the verb whose help lists it, and to `kerf load` if both do. Each other word
// stays with the option before it.
func DivideKerfOptions(options []string, ofLoad, ofStart KerfHelp) (load, start []string) {
	verb := &load
	for _, word := range options {
		name, _, _ := strings.Cut(word, "=")
		if !strings.HasPrefix(word, "--") {
			name = word[:min(len(word), len("-k"))]
		}
		switch {
		case !strings.HasPrefix(word, "-"):
		case ofLoad.Lists(name):
			verb = &load
		case ofStart.Lists(name):
			verb = &start
		}
		*verb = append(*verb, word)
	}
	return load, start
}
