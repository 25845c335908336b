package launchers

import (
	"slices"
	"strings"

	"mknet/internal/text/lazyre"
)

// KerfLoad returns the command for the user's options of `kerf load`.
func KerfLoad(options []string) Command {
	return Command{program: kerf, args: slices.Concat([]string{"kerf"}, options)}
}

// These match the options --cmdline and --initrd of `kerf load`, up to their values.
var (
	kerfCmdlineOption = lazyre.New(`^(--cmdline(=|$)|-v*c)`)
	kerfInitrdOption  = lazyre.New(`^(--initrd(=|$)|-v*i)`)
)

// kerfCmdline returns the index of the word with the kernel command line, or -1, and its offset in that word.
func kerfCmdline(args []string) (at, start int) { return kerfValue(args, kerfCmdlineOption) }

// KerfInitrd returns the initramfs in the options of `kerf load`, or "".
func KerfInitrd(options []string) string {
	at, start := kerfValue(options, kerfInitrdOption)
	if at < 0 {
		return ""
	}
	return options[at][start:]
}

func kerfValue(args []string, pattern lazyre.Regexp) (at, start int) {
	for i, arg := range slices.Backward(args) { // kerf takes the last one
		option := pattern().FindString(arg)
		switch {
		case option == "":
		case option != arg || strings.HasSuffix(option, "="):
			return i, len(option)
		case i+1 < len(args):
			return i + 1, 0
		}
	}
	return -1, 0
}

// WithKerfCmdline puts CmdlineMark first into the option --cmdline of `kerf load`, unless the user has
// placed it. Words after a "--" there would be arguments of init.
func WithKerfCmdline(options []string) []string {
	if slices.ContainsFunc(options, hasCmdlineMark) {
		return options
	}
	return WithKerfParameter(options, CmdlineMark)
}

// WithKerfParameter puts a word first into the option --cmdline of `kerf load`.
func WithKerfParameter(options []string, word string) []string {
	at, start := kerfCmdline(options)
	if at < 0 {
		return slices.Concat([]string{"--cmdline=" + word}, options)
	}
	options = slices.Clone(options)
	options[at] = options[at][:start] + word + " " + options[at][start:]
	return options
}

// HasKerfCommand reports whether the kernel command line in the options has a "--", and so a command for init.
func HasKerfCommand(options []string) bool { return slices.Contains(kerfWords(options), "--") }

// kerfWords returns the words that kerf's options put on the kernel command line.
func kerfWords(options []string) []string {
	var line string
	if at, start := kerfCmdline(options); at >= 0 {
		line = options[at][start:]
	}
	for _, appended := range KerfLoad(options).options("append") {
		line += " " + appended.value
	}
	return kernelWord().FindAllString(line, -1)
}

// HasKerfConsole reports whether kerf's options choose the kernel's console.
func HasKerfConsole(options []string) bool {
	parameters, _ := splitAtDashes(kerfWords(options))
	isConsole := func(word string) bool { return strings.HasPrefix(word, "console=") }
	return len(KerfLoad(options).options("console")) > 0 || slices.ContainsFunc(parameters, isConsole)
}

// isVirtioNIC reads a value of --virtio, such as "blk,net:eth0".
func isVirtioNIC(o option) bool {
	return slices.ContainsFunc(strings.Split(o.value, ","), func(device string) bool {
		kind, _, _ := strings.Cut(device, ":")
		return strings.TrimSpace(kind) == "net"
	})
}
