package main

import (
	"encoding/xml"
	"os"
	"slices"
	"testing"
)

func TestChartIsToScale(t *testing.T) {
	var svg struct {
		Texts []string `xml:"g>text"`
		Bars  []struct {
			Width string `xml:"width,attr"`
		} `xml:"g>rect"`
	}
	chart := pumpChart(`
| measure | a | older a | b | c |
|---|---|---|---|---|
| one upload, Gbit/s | **1.2** (1.0 to 9.0) | 7 | 6.0 (5.0 to 7.0); stalled in 1 of 3 | stalled in 3 of 3 |
| peak memory, MiB | 1 | 2 | 3 | 4 |
`)
	if err := xml.Unmarshal([]byte(chart), &svg); err != nil {
		t.Fatal(err)
	}
	texts := []string{"one upload, Gbit/s", "a", "1.2", "b", "6.0, stalls", "c", "stalled"}
	if !slices.Equal(svg.Texts, texts) || svg.Bars[0].Width != "30" || svg.Bars[1].Width != "150" {
		t.Errorf("want the texts %q, and five times the bar of a for b:\n%s", texts, chart)
	}
}

// The chart in docs/benchmarks.md has the figures of that page's first table.
func TestChartOfTheManual(t *testing.T) {
	page, err := os.ReadFile("../../docs/benchmarks.md")
	if err != nil {
		t.Fatal(err)
	}
	_, lines := firstTable(string(page))
	for _, name := range chartLines {
		if lines[name] == nil {
			t.Errorf("the table lacks the line %q", name)
		}
	}
	const path = "../../docs/pump.svg"
	want := pumpChart(string(page))
	if os.Getenv("UPDATE_DOCS") != "" {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if have, err := os.ReadFile(path); string(have) != want {
		t.Errorf("docs/pump.svg differs from the table; UPDATE_DOCS=1 go test draws it again (%v)", err)
	}
}
