package metrics

import (
	"go/ast"
	"go/types"
	"regexp"
	"slices"
	"testing"

	code "mknet/tests/lab/source"
)

// otherParts sends the value 3 for each metric that the code of another package sends. It reads that code,
// because a real part sends some metrics only in a rare state.
func otherParts(t *testing.T) func(Scrape) {
	sent := map[string]Metric{}
	for _, file := range code.ReadAll(t, "..") {
		if file.Tree.Name.Name != "metrics" {
			addSentMetrics(t, file, sent)
		}
	}
	return func(to Scrape) {
		for name, m := range sent {
			if m.Kind == Histogram {
				to.Histogram(name, 3, 3, nil)
			} else {
				to.Send(name, 3, m.Labels...)
			}
		}
	}
}

var sendCall = regexp.MustCompile(`^\w+\.(Send|Histogram)\("(\w+)", `)

// addSentMetrics also reports the calls that would panic in a scrape.
func addSentMetrics(t *testing.T, file code.File, sent map[string]Metric) {
	for node := range ast.Preorder(file.Tree) {
		call, ok := node.(*ast.CallExpr)
		if !ok {
			continue
		}
		found := sendCall.FindStringSubmatch(types.ExprString(call))
		if found == nil {
			continue
		}
		name := found[2]
		row := slices.IndexFunc(Table, func(m Metric) bool { return m.Name == name })
		if row < 0 {
			t.Errorf("%s sends %s: add a row to mknetd/internal/metrics/table.go", file.Path, name)
			continue
		}
		sent[name] = Table[row]
		listsLabels := found[1] == "Send" && !call.Ellipsis.IsValid()
		if labels := len(call.Args) - 2; listsLabels && labels != len(Table[row].Labels) {
			t.Errorf("%s sends %s with %d labels, but its row has %q", file.Path, name, labels, Table[row].Labels)
		}
	}
}
