package main

import (
	"fmt"
	"runtime"
	"strings"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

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

// linkRows returns a row for each link that is to be measured.
func (o options) linkRows(all []link) []tableRow {
	var rows []tableRow
	for _, k := range all {
		if o.wants(k.name) {
			rows = append(rows, tableRow{k.name, k.title})
		}
	}
	return rows
}

// machine names CPUs and kernel.
func machine() string {
	model := runtime.GOARCH
	if proc, err := procfs.NewDefaultFS(); err == nil {
		if cpus, _ := proc.CPUInfo(); len(cpus) > 0 && cpus[0].ModelName != "" {
			model = cpus[0].ModelName
		}
	}
	var u unix.Utsname
	_ = unix.Uname(&u) // it cannot fail with a valid pointer
	release, _, _ := strings.Cut(unix.ByteSliceToString(u.Release[:]), "-")
	return fmt.Sprintf("%d CPUs (%s), Linux %s", runtime.NumCPU(), model, release)
}
