package launchers

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"mknet/internal/text/lazyre"
)

const (
	// maxCmdlineBytes is COMMAND_LINE_SIZE of x86 and arm64 (asm/setup.h), without the final zero.
	maxCmdlineBytes = 2048 - 1
	// maxInitWords is CONFIG_INIT_ENV_ARG_LIMIT. With more, the kernel panics (set_init_arg, init/main.c).
	maxInitWords = 32
)

// The kernel splits its command line at white space outside of double quotes (next_arg, lib/cmdline.c).
var (
	kernelWord   = lazyre.New(`(?:"[^"]*"|\S)+`)
	doubleQuoted = lazyre.New(`"[^"]*"`)
)

// checkCmdline refuses only a text that is certainly the kernel command line. Of others it warns.
func (c Command) checkCmdline(words string) (warnings []string, err error) {
	line, certain := c.cmdline()
	parameters, initWords := splitAtDashes(kernelWord().FindAllString(line, -1))
	bytes := len(strings.ReplaceAll(line, CmdlineMark, words))
	// The kernel gives init nothing behind a second "--".
	passed, _ := splitAtDashes(initWords)
	marked := slices.ContainsFunc(parameters, hasCmdlineMark)
	switch {
	case bytes > maxCmdlineBytes:
		err = fmt.Errorf("the kernel command line has %d bytes with {cmdline} filled in, and the kernel takes %d: "+
			"put a long command into the archive, with mknetd child initrd", bytes, maxCmdlineBytes)
	case !marked && hasCmdlineMark(line):
		err = errors.New("{cmdline} stands behind -- on the kernel command line, where the words belong to init: " +
			"put it before --")
	case certain && marked && !slices.Contains(parameters, CmdlineMark):
		err = errors.New("{cmdline} is part of another word on the kernel command line: " +
			"put spaces around it, and no quotes")
	case len(passed) > maxInitWords:
		err = fmt.Errorf("the kernel command line has %d words behind --, and the kernel panics at more than %d: "+
			"put the command into the archive, with mknetd child initrd", len(passed), maxInitWords)
	}
	if err != nil && certain {
		return nil, err
	}
	if err != nil {
		warnings = append(warnings, "if the launcher passes its text on as it is, "+err.Error())
	}
	if slices.ContainsFunc(initWords, hasSingleQuote) {
		warnings = append(warnings, `the kernel command line has a ' behind --, but only " joins words there`)
	}
	return warnings, nil
}

// cmdline returns the kernel command line. If it is not certain, it is the first line with CmdlineMark.
func (c Command) cmdline() (line string, certain bool) {
	if c.program == kerf {
		at, start := kerfCmdline(c.args)
		if at >= 0 {
			return c.args[at][start:], true
		}
	}
	if given := c.options(c.program.cmdline); len(given) > 0 {
		return given[len(given)-1].value, true
	}
	for _, text := range c.files {
		if line := parseFirecrackerConfig(text).Boot.Args; line != "" {
			return line, c.program == firecracker || c.program == jailer
		}
	}
	for _, text := range slices.Concat(c.args[1:], c.files) {
		for line := range strings.Lines(text) {
			if hasCmdlineMark(line) {
				return line, false
			}
		}
	}
	return "", false
}

func splitAtDashes(words []string) (before, behind []string) {
	at := slices.Index(words, "--")
	if at < 0 {
		return words, nil
	}
	return words[:at], words[at+1:]
}

func hasCmdlineMark(text string) bool { return strings.Contains(text, CmdlineMark) }

func hasSingleQuote(word string) bool {
	return strings.Contains(doubleQuoted().ReplaceAllString(word, ""), "'")
}
