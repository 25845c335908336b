// Package alerts gives scrapes of a real mknetd to promtool, and checks which rules of deploy/alerts.yaml fire.
package alerts

import (
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	suite.Package("callers")
	netlab.Main(m)
}

const (
	rulesFile = "../../../deploy/alerts.yaml"
	interval  = 30 * time.Second // between two scrapes, and two evaluations
	lasting   = 70 * time.Minute // longer than any rule waits
)

// scrape has the value of each series, by its name and labels.
type scrape map[string]float64

// down is a scrape without an answer.
var down = scrape{"up": 0}

func scrapeOf(t *testing.T, n *node.Node) scrape {
	t.Helper()
	text, err := n.Client(t).Metrics(t.Context())
	netlab.Must(t, err)
	s := scrape{"up": 1}
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "mknet_") {
			end := strings.LastIndex(line, " ")
			s[line[:end]], err = strconv.ParseFloat(strings.TrimSpace(line[end:]), 64)
			netlab.Must(t, err)
		}
	}
	return s
}

// awaitScrape returns the first scrape in which a series with the text is above 0.
func awaitScrape(t *testing.T, n *node.Node, text string) (s scrape) {
	t.Helper()
	netlab.Eventually(t, 2*node.Patience, func() error {
		s = scrapeOf(t, n)
		for series, value := range s {
			if strings.Contains(series, text) && value > 0 {
				return nil
			}
		}
		time.Sleep(time.Second / 2)
		return fmt.Errorf("no series with %s is above 0", text)
	})
	return s
}

// with returns a copy with other values.
func (s scrape) with(values scrape) scrape {
	changed := maps.Clone(s)
	maps.Copy(changed, values)
	return changed
}

// phase is a time in which mknetd repeats a scrape.
type phase struct {
	scrape scrape
	lasts  time.Duration
	growth scrape // of counters, from one scrape to the next
}

func (p phase) steps() int { return int(p.lasts / interval) }

// inputSeries writes the phases in promtool's notation, as the scrapes of host1.
func inputSeries(job string, phases []phase) (input []map[string]string) {
	all := scrape{}
	for _, p := range phases {
		maps.Copy(all, p.scrape)
	}
	for series := range all {
		var values []string
		for _, p := range phases {
			if value, exported := p.scrape[series]; exported {
				values = append(values, fmt.Sprintf("%f+%fx%d", value, p.growth[series], p.steps()-1))
			} else {
				values = append(values, "stale"+strings.Repeat(" _", p.steps()-1))
			}
		}
		name, labels, _ := strings.Cut(strings.TrimSuffix(series, "}"), "{")
		input = append(input, map[string]string{
			"series": fmt.Sprintf(`%s{job=%q,instance="host1",%s}`, name, job, labels),
			"values": strings.Join(values, " "),
		})
	}
	return input
}

// wantAlerts checks that exactly these alerts fire, at any time of the phases and at their end, and have their host.
func wantAlerts(t *testing.T, job string, phases []phase, want ...string) {
	t.Helper()
	wantSelected(t, `severity=~"warning|critical"`, job, phases, want...)
}

// wantSelected is wantAlerts for the alerts with a label.
func wantSelected(t *testing.T, label, job string, phases []phase, want ...string) {
	t.Helper()
	suite.Needs(t, "promtool")
	end := -interval
	for _, p := range phases {
		end += p.lasts
	}
	samples := []any{}
	for _, name := range want {
		samples = append(samples, map[string]any{"labels": `{alertname="` + name + `",instance="host1"}`, "value": 1})
	}
	var queries []any
	now := `ALERTS{alertstate="firing",` + label + "}"
	for _, firing := range []string{now, "count_over_time(" + now + "[1d])"} {
		queries = append(queries, map[string]any{
			"expr":        "group by (alertname, instance) (" + firing + ")",
			"eval_time":   end.String(),
			"exp_samples": samples,
		})
	}
	rules, err := filepath.Abs(rulesFile)
	netlab.Must(t, err)
	text, err := json.Marshal(map[string]any{
		"rule_files":          []string{rules},
		"evaluation_interval": interval.String(),
		"tests": []any{map[string]any{
			"interval":         interval.String(),
			"input_series":     inputSeries(job, phases),
			"promql_expr_test": queries,
		}},
	})
	netlab.Must(t, err)
	if out, err := netlab.Try("promtool", "test", "rules", netlab.WriteFile(t, string(text))); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}

// wantLasting checks the alerts of a healthy host that changes for good.
func wantLasting(t *testing.T, healthy scrape, changed phase, want ...string) {
	t.Helper()
	changed.lasts = lasting
	wantAlerts(t, "hosts", []phase{{scrape: healthy, lasts: time.Minute}, changed}, want...)
}
