// Package subcmd has what the commands in the packages cli and run share: exit statuses, the form of messages,
// the flags that find the daemon, and the reading of the user's files.
package subcmd

import (
	"fmt"
	"io"

	"mknet/internal/job/shutdown"
	"mknet/internal/text/cure"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Output has the streams of a command.
type Output struct {
	Stdout, Stderr io.Writer
	// Shutdown limits the wait for their readers. A command that runs a job records its signals there.
	Shutdown *shutdown.Request
}

// Warn prints each line as a warning.
func (o Output) Warn(lines ...string) {
	for _, line := range lines {
		fmt.Fprintln(o.Stderr, "mknetd: warning:", line)
	}
}

// WarnOfReply prints the warnings of mknetd's reply, and adds the fixes that depend on the reader: the daemon cannot
// know whether the reader needs sudo, or has mknetd in PATH.
func (o Output) WarnOfReply(warnings []string, reasons []endpoint.Reason) {
	for i, line := range warnings {
		if i < len(reasons) && reasons[i] == api.NoResolver {
			line += "; " + cure.StartResolver()
		}
		o.Warn(line)
	}
}

// Note prints a fact that the user may not expect.
func (o Output) Note(text string) { fmt.Fprintln(o.Stderr, "mknetd: note:", text) }
