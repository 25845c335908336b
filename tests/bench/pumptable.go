package main

import (
	"fmt"
	"runtime"
	"strings"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"mknet/tests/bench/report"
)

// pumpTables returns the results as Markdown for docs/benchmarks.md.
func pumpTables(o options, figures report.Figures) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s; medians of %d rounds, %s for each measure.\n\n", machine(), o.rounds, o.window)
	b.WriteString(markdownTable("link", o.linkRows(links), pumpMeasures, figures))
	return b.String()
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
