package node

import (
	"strconv"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

// Metric returns the value of one series, which has its labels as mknetd prints them.
func (n *Node) Metric(t testing.TB, series string) float64 {
	t.Helper()
	text, err := n.Client(t).Metrics(t.Context())
	netlab.Must(t, err)
	_, rest, found := strings.Cut(string(text), "\n"+series+" ")
	if !found {
		t.Fatalf("mknetd has no series %s", series)
	}
	value, err := strconv.ParseFloat(strings.Fields(rest)[0], 64)
	netlab.Must(t, err)
	return value
}
