package main

import (
	"encoding/xml"
	"os"
	"regexp"
	"slices"
	"strconv"
	"testing"

	"mknet/tests/bench/report"
)

func TestChartIsToScale(t *testing.T) {
	var svg struct {
		Texts []string `xml:"text"`
		Bars  []struct {
			Width string `xml:"width,attr"`
		} `xml:"rect"`
	}
	chart := pumpChart(report.Figures{
		{Name: "gvisor-tap-vsock.tcp", Value: 1},
		{Name: "gvisor-tap-vsock.cpu", Value: 9},
		{Name: "pasta.tcp", Value: 4},
	})
	if err := xml.Unmarshal([]byte(chart), &svg); err != nil {
		t.Fatal(err)
	}
	if len(svg.Bars) != 3 || svg.Bars[1].Width != "380" || svg.Bars[2].Width != "95" ||
		!slices.Equal(svg.Texts[1:], []string{"pasta", "4.00", "gvisor-tap-vsock", "1.00"}) {
		t.Errorf("want pasta first, with four times the other bar:\n%s", chart)
	}
}

// The README's chart has the figures of the table in docs/benchmarks.md.
func TestChartOfTheManual(t *testing.T) {
	page, err := os.ReadFile("../../docs/benchmarks.md")
	if err != nil {
		t.Fatal(err)
	}
	var figures report.Figures
	for _, k := range links {
		if row := regexp.MustCompile(`(?m)^\| ` + regexp.QuoteMeta(k.title) + ` \| \**([\d.]+)`).FindSubmatch(page); row != nil {
			value, err := strconv.ParseFloat(string(row[1]), 64)
			if err != nil {
				t.Fatal(err)
			}
			figures = append(figures, report.Figure{Name: k.name + ".tcp", Value: value})
		}
	}
	const path = "../../docs/pump.svg"
	want := pumpChart(figures)
	if os.Getenv("UPDATE_DOCS") != "" {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if have, err := os.ReadFile(path); string(have) != want {
		t.Errorf("docs/pump.svg differs from the table; UPDATE_DOCS=1 go test draws it again (%v)", err)
	}
}
