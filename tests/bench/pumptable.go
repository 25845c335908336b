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
	fmt.Fprintf(&b, "%s; medians of %d rounds, %s for each measure.\n\n| link |", machine(), o.rounds, o.window)
	for _, c := range pumpMeasures {
		fmt.Fprintf(&b, " %s, %s |", c.Head, c.Unit)
	}
	b.WriteString("\n|" + strings.Repeat("---|", 1+len(pumpMeasures)))
	for _, k := range links {
		if !o.wants(k.name) {
			continue
		}
		fmt.Fprintf(&b, "\n| %s |", k.title)
		for _, c := range pumpMeasures {
			if f, ok := figures.Find(k.name + "." + c.Measure); ok {
				fmt.Fprintf(&b, " "+c.Format+" |", f.Value)
			} else {
				b.WriteString(" - |")
			}
		}
	}
	b.WriteString("\n\n| the sealed pump | measured | goal | |\n|---|---|---|---|\n")
	for _, g := range pumpGoals {
		if f, ok := figures.Find(g.name); ok {
			fmt.Fprintf(&b, "| %s | %.2f | %s | %s |\n", g.title, f.Value, f.Goal, map[bool]string{true: "met", false: "not met"}[*f.Met])
		}
	}
	return b.String()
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
