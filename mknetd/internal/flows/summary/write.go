package summary

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"text/tabwriter"

	"mknet/internal/text/quote"
	"mknet/spec/policy"
)

// UsualPorts keeps the row of a port scan short.
const UsualPorts = 8

// Write prints a table. It names the endpoints if there are several.
func Write(to io.Writer, rows []Row) error { return write(to, rows, UsualPorts) }

// WriteWide is like Write, with all ports.
func WriteWide(to io.Writer, rows []Row) error { return write(to, rows, math.MaxInt) }

func write(to io.Writer, rows []Row, maxPorts int) error {
	several := slices.ContainsFunc(rows, func(r Row) bool {
		return r.Endpoint != "" && r.Endpoint != rows[len(rows)-1].Endpoint
	})
	w := tabwriter.NewWriter(to, 0, 0, 2, ' ', 0)
	line := func(endpoint string, cells ...string) {
		if several {
			fmt.Fprint(w, cmp.Or(quote.ASCII(endpoint), "-"), "\t")
		}
		fmt.Fprintln(w, strings.Join(cells, "\t"))
	}
	line("ENDPOINT", "VERDICT", "NAME", "QUERIES", "FLOWS", "PORTS")
	for _, r := range rows {
		name, last := cmp.Or(r.Name, "-"), cmp.Or(strings.Join(r.Ports[:min(len(r.Ports), maxPorts)], ","), "-")
		if r.Peer.IsValid() {
			name = r.Peer.String()
		}
		if r.Direction == policy.Ingress.String() {
			name = "<-" + name
		}
		if more := r.MorePorts + max(len(r.Ports)-maxPorts, 0); more > 0 {
			last += fmt.Sprintf(" and %d more", more)
		}
		if r.Lost > 0 {
			last += fmt.Sprintf(" %d records", r.Lost)
		}
		last += Remarks(strings.Join(r.Notes, ", "), r.Searched)
		line(r.Endpoint, r.Verdict, name, fmt.Sprint(r.Queries), fmt.Sprint(r.Flows), last)
	}
	return w.Flush()
}

// Remarks returns the end of a line.
func Remarks(note string, searched []string) (text string) {
	if note == onlySearched {
		return " (only with " + strings.Join(searched, " ") + ")"
	}
	if note != "" {
		text = " (" + note + ")"
	}
	if len(searched) > 0 {
		text += " (also with " + strings.Join(searched, " ") + ")"
	}
	return text
}
