package cli

import (
	"cmp"
	"fmt"
	"io"
	"time"

	specapi "mknet/spec/api"
	"mknet/spec/endpoint"
)

// topData is a page as JSON or YAML.
type topData struct {
	Time      time.Time  `json:"time"`
	Endpoints []topEntry `json:"endpoints"`
}

type topEntry struct {
	specapi.Activity
	PerSecond map[string]float64 `json:"perSecond,omitempty"`
}

var figureNames = [figures]string{
	sentPackets: "sentPackets", sentBytes: "sentBytes",
	receivedPackets: "receivedPackets", receivedBytes: "receivedBytes",
	drops: "drops", allowedFlows: "allowedFlows", deniedFlows: "deniedFlows",
}

// printTop writes the page that scripts read.
func (p *Program) printTop(form output, t *top, at time.Time) error {
	rows := t.rows
	if t.limit > 0 {
		rows = rows[:min(len(rows), t.limit)]
	}
	if form.isData() {
		page := topData{Time: at, Endpoints: []topEntry{}}
		for _, r := range rows {
			page.Endpoints = append(page.Endpoints, r.entry())
		}
		return writeStream(p.Stdout, form, page)
	}
	return p.print(form, nil, func(w io.Writer) {
		fmt.Fprint(w, "GENERATION\tSTATE\tENDPOINT\tADDRESS\tFROM pkt/s\tFROM B/s\tTO pkt/s\tTO B/s\tDROPS\tRTT")
		if form == "wide" {
			fmt.Fprint(w, "\tNAME\tFLOWS/s\tDENIED/s\t"+lastDenied)
		}
		fmt.Fprintln(w)
		for _, r := range rows {
			writeRow(w, r.cells(form)...)
		}
		if len(rows) < len(t.rows) {
			fmt.Fprintf(w, "and %d more\n", len(t.rows)-len(rows))
		}
	})
}

// has is false for a figure that nothing counts for this endpoint.
func (r *topRow) has(figure int) bool {
	return !r.at.IsZero() && (figure < allowedFlows || r.Flows != nil)
}

func (r *topRow) entry() topEntry {
	e := topEntry{Activity: r.Activity, PerSecond: map[string]float64{}}
	for figure, name := range figureNames {
		if r.has(figure) {
			e.PerSecond[name] = r.rates[figure]
		}
	}
	return e
}

func (r *topRow) cells(form output) []any {
	text := func(figure int) string {
		switch {
		case !r.has(figure):
			return "-"
		case figure == drops:
			return fmt.Sprint(r.totals[drops])
		case figure >= allowedFlows: // one denial must not round to 0
			return fmt.Sprintf("%.1f", r.rates[figure])
		}
		return fmt.Sprintf("%.0f", r.rates[figure])
	}
	cells := []any{
		r.Generation.Short(), r.Status, r.Attachment, r.Address,
		text(sentPackets), text(sentBytes), text(receivedPackets), text(receivedBytes), text(drops), r.rttText(),
	}
	if form != "wide" {
		return cells
	}
	name := wholeName(endpoint.Endpoint{Attachment: r.Attachment, Pod: r.Pod})
	return append(cells, name, text(allowedFlows), text(deniedFlows), cmp.Or(r.lastDenied(), "-"))
}
