package main

import (
	"cmp"
	"fmt"
	"html"
	"slices"
	"strings"

	"mknet/tests/bench/report"
)

// pumpChart draws the TCP speed of each measured link as a bar in SVG, the fastest first.
func pumpChart(figures report.Figures) string {
	const width, left, longest, top, row = 720, 280, 380, 40, 24 // pixels
	var bars []report.Figure
	for _, k := range links {
		if f, ok := figures.Find(k.name + ".tcp"); ok && f.Value > 0 {
			bars = append(bars, report.Figure{Name: k.title, Value: f.Value})
		}
	}
	slices.SortStableFunc(bars, func(a, b report.Figure) int { return cmp.Compare(b.Value, a.Value) })

	var b strings.Builder
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="13">
<rect width="100%%" height="100%%" fill="white"/>
<text x="%d" y="24" font-weight="bold">TCP from a network namespace to a server, Gbit/s</text>
`, width, top+row*len(bars)+10, left)
	for i, bar := range bars {
		y, length, color := top+row*i, longest*bar.Value/bars[0].Value, "#adb5bd"
		if strings.HasPrefix(bar.Name, "mknet") {
			color = "#1c6fd1"
		}
		fmt.Fprintf(&b, `<text x="%d" y="%d" text-anchor="end">%s</text>`, left-8, y+13, html.EscapeString(bar.Name))
		fmt.Fprintf(&b, `<rect x="%d" y="%d" width="%.0f" height="17" fill="%s"/>`, left, y, length, color)
		fmt.Fprintf(&b, `<text x="%.0f" y="%d">%.2f</text>`+"\n", left+length+6, y+13, bar.Value)
	}
	return b.String() + "</svg>\n"
}
