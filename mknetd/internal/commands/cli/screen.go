package cli

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"golang.org/x/term"

	"mknet/internal/text/lazyre"
)

// layout colours these words.
var (
	bad  = lazyre.New(`(?m)(^|[ ,])(\*|DROP|DROPPED|degraded|dead|connecting)($|[ ,:])`)
	good = lazyre.New(`(?m)(^|[ ,])(ok|PASSES|connected|nothing is wrong)($|[ ,:])`)
)

// size returns the size of the terminal, or 0 if w is not a terminal.
func size(w io.Writer) (width, height int) {
	f, ok := w.(*os.File)
	if !ok {
		return 0, 0
	}
	width, height, err := term.GetSize(int(f.Fd()))
	if err != nil {
		return 0, 0
	}
	return cmp.Or(width, 80), cmp.Or(height, 24)
}

func columns(w io.Writer) int {
	width, _ := size(w)
	return width
}

// layout wraps a text to the terminal's width and colours words, unless NO_COLOR is
// set. It does not change text for files and pipes.
func layout(w io.Writer, text string) string {
	width := columns(w)
	if width == 0 {
		return text
	}
	var out strings.Builder
	for line := range strings.Lines(text) {
		out.WriteString(wrap(line, width))
	}
	if os.Getenv("NO_COLOR") != "" {
		return out.String()
	}
	return good().ReplaceAllString(bad().ReplaceAllString(out.String(), "$1\x1b[31m$2\x1b[0m$3"), "$1\x1b[32m$2\x1b[0m$3")
}

// wrap breaks a line between words, but never a command, so that you can copy it.
func wrap(line string, width int) string {
	start := strings.TrimLeft(line, " ")
	if strings.HasPrefix(start, "$ ") {
		return line
	}
	indent := strings.Repeat(" ", len(line)-len(start)+2)
	var out strings.Builder
	column := 0
	for word := range strings.SplitAfterSeq(line, " ") {
		if column > len(indent) && column+len(strings.TrimSpace(word)) > width {
			out.WriteString("\n" + indent)
			column = len(indent)
		}
		out.WriteString(word)
		column += len(word)
	}
	return out.String()
}

// working prints a note if a command takes more than two seconds. Call the returned
// function at the end.
func (p *Program) working() (done func() bool) {
	return time.AfterFunc(2*time.Second, func() {
		if columns(p.Stderr) > 0 {
			fmt.Fprintln(p.Stderr, "mknetd: still at work ...")
		}
	}).Stop
}
