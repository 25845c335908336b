package report

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"mknet/internal/text/quote"
	"mknet/mknetd/internal/flows/summary"
	"mknet/spec/policy"
)

// maxRows keeps the list on one screen. A report in a file has all rows.
const maxRows = 15

// maxPaths keeps the list of hidden files short. $MKNET_DENIALS has all.
const maxPaths = 10

// Text returns the list for the end of a job. It is empty if there is nothing to tell.
func (r Report) Text() string {
	var b strings.Builder
	for _, line := range r.hidden.lines() { // first, because the advice below may only cure a result of that
		fmt.Fprintln(&b, "mknetd:", line)
	}
	for _, c := range r.Localhost {
		if c.Connections > 0 {
			fmt.Fprintln(&b, "mknetd:", c)
		}
	}
	shown := r.Denied[:min(len(r.Denied), maxRows)]
	if len(shown) > 0 {
		fmt.Fprintf(&b, "mknetd: %s:\n%s", r.title(), table(shown))
	}
	if more := len(r.Denied) - len(shown); more > 0 {
		fmt.Fprintf(&b, "and %d more; --report FILE lists all\n", more)
	}
	for _, hint := range r.Hints {
		fmt.Fprintln(&b, "hint:", hint)
	}
	if entries := r.curesOf(shown); len(entries) > 0 {
		fmt.Fprintf(&b, "mknetd: if the command should reach these, add:\n  %s\n", flag(entries))
	}
	return b.String()
}

// JSON returns the report for scripts.
func (r Report) JSON() string {
	text, _ := json.MarshalIndent(r, "", "  ") // no field can fail
	return string(text) + "\n"
}

// FolderRule tells why a strict job cannot read a folder.
const FolderRule = "the command sees only its project and the folders that it was given"

// lines returns a line for the variables and files, and one for the folders, each with its flag.
func (h Hidden) lines() (lines []string) {
	var names, flags []string
	if len(h.Variables) > 0 {
		names = append(names, strings.Join(h.Variables, ", "))
		flags = append(flags, "--allow-env NAME")
	}
	if files := slices.Concat(h.Settings, h.Paths); len(files) > 0 {
		names = append(names, quote.First(maxPaths, files))
		flags = append(flags, "--show-secrets=PATH")
	}
	if len(names) > 0 {
		lines = append(lines, fmt.Sprintf("hidden from the command: %s. To pass one, add %s",
			strings.Join(names, ", "), strings.Join(flags, " or ")))
	}
	if h.Folders {
		lines = append(lines, FolderRule+". For another one, add --show-secrets=PATH")
	}
	return lines
}

func (r Report) title() string {
	if r.audits {
		return "denied, or allowed only by audit"
	}
	return "denied"
}

func (c Relayed) String() string {
	if c.Direction == policy.Ingress.String() {
		return fmt.Sprintf("connections to the command from the host's localhost:%d: %d", c.Port, c.Connections)
	}
	return fmt.Sprintf("connections of the command to the host's localhost:%d: %d", c.Port, c.Connections)
}

func table(rows []summary.Row) string {
	var b strings.Builder
	_ = summary.Write(&b, rows) // a Builder takes all
	return b.String()
}

// flag returns words for a shell. Only the brackets of IPv6 need quotes.
func flag(entries []string) string {
	if slices.ContainsFunc(entries, func(e string) bool { return e[0] == '[' }) {
		return "--allow '" + strings.Join(entries, ",") + "'"
	}
	return "--allow " + strings.Join(entries, ",")
}
