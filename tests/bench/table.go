package main

import (
	"fmt"
	"strings"

	"mknet/tests/bench/report"
)

type tableRow struct{ variant, title string }

// tableFigures returns a figure for each cell that was measured.
func tableFigures(rounds report.Rounds, rows []tableRow, columns []report.Column) report.Figures {
	var figures report.Figures
	for _, row := range rows {
		for _, c := range columns {
			figures.Add(rounds, row.variant+"."+c.Measure, c.Unit)
		}
	}
	return figures
}

// markdownTable returns a table for docs/benchmarks.md. subject heads its first column.
func markdownTable(subject string, rows []tableRow, columns []report.Column, figures report.Figures) string {
	var b strings.Builder
	fmt.Fprintf(&b, "| %s |", subject)
	for _, c := range columns {
		fmt.Fprintf(&b, " %s, %s |", c.Head, c.Unit)
	}
	b.WriteString("\n|" + strings.Repeat("---|", 1+len(columns)))
	for _, row := range rows {
		fmt.Fprintf(&b, "\n| %s |", row.title)
		for _, c := range columns {
			if f, ok := figures.Find(row.variant + "." + c.Measure); ok {
				fmt.Fprintf(&b, " "+c.Format+" |", f.Value)
			} else {
				b.WriteString(" - |")
			}
		}
	}
	return b.String() + "\n"
}
