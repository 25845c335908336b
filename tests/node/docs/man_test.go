package docs

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cpuguy83/go-md2man/v2/md2man"

	"mknet/tests/lab/netlab"
)

// manPages has each program's line for apropos, and its main page in the manual.
var manPages = []struct{ program, purpose, guide string }{
	{"mknetd", "network daemon for child kernels, micro-VMs and pods", "docs/install.md"},
	{"mk-cni", "CNI plugin of mknet", "spec/cni.md"},
	{"mk-shim", "carry packets between an endpoint and its child kernel", "spec/runtime.md"},
	{"mk-agent", "connect a child kernel to mk-shim on the host", "docs/child-kernels.md"},
}

// helpText is the output of --help, in its parts.
type helpText struct {
	command     string // such as "mknetd policy set"
	description string
	usage       string
	commands    string // the list of subcommands, with its headings
	flags       string
}

// TestCommandsInManPages compares deploy/man with the programs' help. UPDATE_DOCS=1 writes the pages.
func TestCommandsInManPages(t *testing.T) {
	for _, page := range manPages {
		helps := readHelps(t, netlab.Program(t, page.program), nil)
		want := md2man.Render([]byte(manMarkdown(t, page.purpose, page.guide, helps)))
		path := fmt.Sprintf("%s/deploy/man/%s.8", repository, page.program)
		if os.Getenv("UPDATE_DOCS") != "" {
			netlab.Must(t, os.WriteFile(path, want, 0o644))
		}
		if read(t, path) != string(want) {
			t.Errorf("%s is old: run UPDATE_DOCS=1 go test -run TestCommands ./tests/node/docs", pageName(path))
		}
		wantWholeHelp(t, path, helps)
	}
}

// wantWholeHelp renders a page, because Markdown and roff both give a meaning to characters such as * and '.
func wantWholeHelp(t *testing.T, path string, helps []helpText) {
	overstrike := regexp.MustCompile(".\b")
	shown := overstrike.ReplaceAllString(netlab.Output(t, "mandoc", "-Tascii", "-Werror", path), "")
	withoutSpace := func(text string) string { return strings.Join(strings.Fields(text), "") }
	shown = withoutSpace(shown)
	for _, help := range helps {
		texts := []string{help.description, help.usage, help.commands}
		for _, flag := range parseFlags(t, help.flags) {
			texts = append(texts, flag.form+flag.meaning)
		}
		for _, text := range texts {
			if !strings.Contains(shown, withoutSpace(text)) {
				t.Errorf("%s does not show this help of %s:\n%s", pageName(path), help.command, text)
			}
		}
	}
}

// readHelps returns the help of a command, and then that of all commands below it.
func readHelps(t *testing.T, program string, path []string) []helpText {
	help := helpText{command: strings.Join(append([]string{filepath.Base(program)}, path...), " ")}
	out := helpOf(t, program, path)
	if help.command == "mk-cni" {
		_, text, _ := strings.Cut(out, "\n") // the first line has the version
		help.description = strings.Replace(text, "\nCNI protocol", "\n\nCNI protocol", 1)
		help.usage = "CNI_COMMAND=COMMAND mk-cni < CONFIGURATION"
		return []helpText{help}
	}
	description, rest, found := strings.Cut(out, "Usage: ")
	if !found {
		t.Fatalf("the help of %s has no usage line:\n%s", help.command, out)
	}
	help.description = description
	help.usage, rest, _ = strings.Cut(rest, "\n\n")
	if flags, found := strings.CutPrefix(rest, "Flags:\n"); found {
		help.flags = flags
		return []helpText{help}
	}
	help.commands, _, _ = strings.Cut(rest, help.command+" COMMAND --help")
	all := []helpText{help}
	if help.command == "mknetd completion" { // its subcommands are only the names of shells
		return all
	}
	for _, sub := range helpCommand.FindAllStringSubmatch(help.commands, -1) {
		all = append(all, readHelps(t, program, slices.Concat(path, strings.Fields(sub[1])))...)
	}
	return all
}

// manMarkdown returns the page of a program in md2man's Markdown. The first help is the program's own.
func manMarkdown(t *testing.T, purpose, guide string, helps []helpText) string {
	var page strings.Builder
	top := helps[0]
	fmt.Fprintf(&page, "%% %s 8 \"\" mknet \"mknet manual\"\n\n", strings.ToUpper(top.command))
	fmt.Fprintf(&page, "# NAME\n\n%s - %s\n\n", top.command, purpose)
	fmt.Fprintf(&page, "# SYNOPSIS\n\n%s\n\n", escapeMarkdown(top.usage))
	fmt.Fprintf(&page, "# DESCRIPTION\n\n%s%s", paragraphs(top.description), paragraphs(top.commands))
	if len(helps) > 1 {
		page.WriteString("# COMMANDS\n\n")
	}
	for _, help := range helps[1:] {
		fmt.Fprintf(&page, "### %s\n\n**%s**\n\n", help.command, escapeMarkdown(help.usage))
		page.WriteString(paragraphs(help.description) + paragraphs(help.commands))
		for _, flag := range parseFlags(t, help.flags) {
			fmt.Fprintf(&page, "**%s**\n: %s\n\n", escapeMarkdown(flag.form), escapeMarkdown(flag.meaning))
		}
	}
	var others []string
	for _, other := range manPages {
		if other.program != top.command {
			others = append(others, "**"+other.program+"**(8)")
		}
	}
	fmt.Fprintf(&page, "# SEE ALSO\n\n%s\n\n", strings.Join(others, ", "))
	fmt.Fprintf(&page, "The manual is in /usr/share/doc/mknet, or after make install in /usr/local/share/doc/mknet. "+
		"Begin with README.md and %s.\n", guide)
	return page.String()
}

// paragraphs converts help to Markdown. A paragraph with an indented line is an example or a table, and keeps its form.
func paragraphs(help string) string {
	var text strings.Builder
	for paragraph := range strings.SplitSeq(strings.Trim(help, "\n"), "\n\n") {
		switch {
		case paragraph == "":
		case strings.Contains("\n"+paragraph, "\n "):
			fmt.Fprintf(&text, "```\n%s\n```\n\n", paragraph)
		default:
			fmt.Fprintf(&text, "%s\n\n", escapeMarkdown(strings.ReplaceAll(paragraph, "\n", " ")))
		}
	}
	return text.String()
}

var markdownSpecial = regexp.MustCompile("[\\\\`*_\\[\\]<>#|:~&]")

func escapeMarkdown(text string) string { return markdownSpecial.ReplaceAllString(text, `\$0`) }
