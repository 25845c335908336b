package main

import (
	"fmt"
	"html"
	"strings"
)

// chartLines are the first cells of the lines that the chart shows.
var chartLines = []string{
	"one download, Gbit/s",
	"one upload, Gbit/s",
	"64 downloads, Gbit/s",
	"packets of one segment, Gbit/s",
	"a request on an idle link, ms",
	"a request beside four downloads, ms",
}

// The chart's layout, in pixels. It has two panels side by side.
const panelWidth, labelWidth, longestBar, barPitch = 450, 205, 150, 19

// pumpChart draws a panel in SVG for each of chartLines in the first table of a Markdown text.
// It leaves out the columns of an older build.
func pumpChart(markdown string) string {
	titles, lines := firstTable(markdown)
	var panels strings.Builder
	var count, height int
	for _, name := range chartLines {
		var bars []chartBar
		for i, cell := range lines[name] {
			if !strings.HasPrefix(titles[i], "older") {
				bars = append(bars, newChartBar(titles[i], cell))
			}
		}
		if len(bars) == 0 {
			continue
		}
		height = (len(bars) + 2) * barPitch
		fmt.Fprintf(&panels, "<g transform=\"translate(%d %d)\">\n%s</g>\n",
			count%2*panelWidth, count/2*height, chartPanel(name, bars))
		count++
	}
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="12">
<rect width="100%%" height="100%%" fill="white"/>
%s</svg>
`, 2*panelWidth, (count+1)/2*height+10, &panels)
}

// firstTable returns the titles of the columns, and the cells of each line by its first one.
func firstTable(markdown string) (titles []string, lines map[string][]string) {
	lines = map[string][]string{}
	for line := range strings.Lines(markdown) {
		if !strings.HasPrefix(line, "|") && titles != nil {
			break
		}
		if !strings.HasPrefix(line, "| ") {
			continue
		}
		cells := strings.Split(strings.Trim(strings.ReplaceAll(line, "*", ""), "| \n"), " | ")
		if titles == nil {
			titles = cells[1:]
		}
		lines[cells[0]] = cells[1:]
	}
	return titles, lines
}

type chartBar struct {
	title, label string
	value        float64
}

func newChartBar(title, cell string) chartBar {
	bar := chartBar{title: title}
	bar.label, _, _ = strings.Cut(cell, " ")
	_, err := fmt.Sscan(bar.label, &bar.value) // fails if all rounds have stalled
	if err == nil && strings.Contains(cell, "stalled") {
		bar.label += ", stalls"
	}
	return bar
}

func chartPanel(name string, bars []chartBar) string {
	if strings.HasSuffix(name, ", ms") {
		name += " (shorter is better)"
	}
	largest := 1e-9
	for _, bar := range bars {
		largest = max(largest, bar.value)
	}
	var b strings.Builder
	fmt.Fprintf(&b, `<text x="20" y="24" font-weight="bold">%s</text>`+"\n", name)
	for i, bar := range bars {
		y := 33 + barPitch*i
		length := longestBar * bar.value / largest
		color := "#adb5bd"
		if strings.HasPrefix(bar.title, "mknet") {
			color = "#1c6fd1"
		}
		fmt.Fprintf(&b, `<text x="%d" y="%d" text-anchor="end">%s</text>`, labelWidth-8, y+11, html.EscapeString(bar.title))
		fmt.Fprintf(&b, `<rect x="%d" y="%d" width="%.0f" height="14" fill="%s"/>`, labelWidth, y, length, color)
		fmt.Fprintf(&b, `<text x="%.0f" y="%d">%s</text>`+"\n", labelWidth+length+6, y+11, html.EscapeString(bar.label))
	}
	return b.String()
}
