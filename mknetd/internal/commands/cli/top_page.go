package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// topColumn is a column of the live view, to the right of the name.
type topColumn struct {
	title string
	order string // that sorts by it
	width int    // as in fmt: negative aligns to the left
	text  func(*topRow) string
}

func rateColumn(title, order string, of ...int) topColumn {
	return topColumn{title, order, 6, func(r *topRow) string {
		if !r.has(of[0]) {
			return "-"
		}
		return shortNumber(r.rate(of...))
	}}
}

// This column appears with the first denial.
const lastDenied, lastDeniedWidth = "LAST DENIED", 26

func (r *topRow) lastDenied() string {
	if r.Flows == nil {
		return ""
	}
	return r.Flows.LastDenied
}

// topColumns has the most wanted first.
var topColumns = []topColumn{
	rateColumn("SENT", "bytes", sentBytes),
	rateColumn("RECV", "bytes", receivedBytes),
	rateColumn("FLOWS", "flows", allowedFlows),
	rateColumn("DENIED", "denials", deniedFlows),
	{lastDenied, "", -lastDeniedWidth, func(r *topRow) string { return shorten(cmp.Or(r.lastDenied(), "-"), lastDeniedWidth) }},
	rateColumn("DROPS", "drops", drops),
	rateColumn("PKTS", "packets", sentPackets, receivedPackets),
	{"ADDRESS", "", -15, func(r *topRow) string { return r.Address.String() }},
	{"RTT", "rtt", 9, (*topRow).rttText},
	{"STATE", "state", -14, (*topRow).stateText},
}

// shortNumber has at most 5 characters.
func shortNumber(n float64) string {
	if n > 0 && n < 9.95 {
		return fmt.Sprintf("%.1f", n)
	}
	if n < 999.5 {
		return fmt.Sprintf("%.0f", n)
	}
	units := "kMGTPE"
	for n /= 1000; n >= 999.5 && len(units) > 1; n /= 1000 {
		units = units[1:]
	}
	if n < 99.95 {
		return fmt.Sprintf("%.1f%c", n, units[0])
	}
	return fmt.Sprintf("%.0f%c", n, units[0])
}

// fitColumns returns the columns that fit beside the names, and the width of the names.
// The column of the order is the last to go.
func (t *top) fitColumns(width, longestName int) (shown []topColumn, nameWidth int) {
	denials := slices.ContainsFunc(t.rows, func(r *topRow) bool { return r.lastDenied() != "" })
	shown = slices.DeleteFunc(slices.Clone(topColumns), func(c topColumn) bool { return c.title == lastDenied && !denials })
	for i := len(shown) - 1; ; i-- {
		nameWidth = width
		for _, c := range shown {
			nameWidth -= 1 + max(c.width, -c.width)
		}
		if i < 0 || nameWidth >= min(longestName, width*3/10) && (nameWidth >= longestName || len(shown) <= 5) {
			return shown, max(1, min(nameWidth, longestName))
		}
		if i == 1 || shown[i].order != t.order {
			shown = slices.Delete(shown, i, i+1)
		}
	}
}

// page returns the lines of the live view. trouble replaces the first one.
func (t *top) page(trouble string, width, height int) []string {
	rows := t.rows[:max(0, min(len(t.rows), height-2))]
	if t.limit > 0 {
		rows = rows[:min(len(rows), t.limit)]
	}
	longest := len("NAME")
	for _, r := range rows {
		longest = max(longest, len(r.name))
	}
	shown, nameWidth := t.fitColumns(width, longest)
	line := func(name string, cell func(topColumn) string) string {
		text := fmt.Sprintf("%-*s", nameWidth, shorten(name, nameWidth))
		for _, c := range shown {
			text += fmt.Sprintf(" %*s", c.width, cell(c))
		}
		return strings.TrimRight(text, " ")
	}
	title := fmt.Sprintf("%d of %d by %s, per second", len(rows), len(t.rows), t.order)
	for _, hint := range []string{"; q quits", ", s sorts"} {
		if t.hasKeys && len(title+hint) <= width {
			title += hint
		}
	}
	lines := []string{cmp.Or(trouble, title), line("NAME", func(c topColumn) string { return c.title })}
	for _, r := range rows {
		lines = append(lines, line(r.name, func(c topColumn) string { return c.text(r) }))
	}
	for i, text := range lines {
		lines[i] = fmt.Sprintf("%.*s", width, text)
	}
	return lines[:min(len(lines), height)]
}

// shorten cuts the middle of a name, because its end often tells it from others.
func shorten(name string, width int) string {
	letters := []rune(name)
	if len(letters) <= width {
		return name
	}
	front := (width - 1) / 2
	return string(letters[:front]) + "~" + string(letters[len(letters)-(width-1-front):])
}
