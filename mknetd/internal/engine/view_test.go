package engine

import (
	"strings"
	"testing"

	"mknet/internal/link/offline"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

func TestViewNamesTheLastHop(t *testing.T) {
	_, running := sleeper(t)
	ended := running
	ended.StartTime++
	for _, c := range []struct {
		binding *endpoint.Binding
		closed  bool // the process has no queue of the TUN
		cause   string
		want    string
		passes  bool
	}{
		{want: "no child is bound"},
		{binding: &endpoint.Binding{}, want: "no mk-shim has attached"},
		{binding: &endpoint.Binding{Shim: &ended}, cause: offline.Unreached, want: "has ended"},
		{binding: &endpoint.Binding{Shim: &ended}, cause: offline.Rebooted, want: "has rebooted"},
		{binding: &endpoint.Binding{Shim: &running}, closed: true, want: "the shim in"},
		{binding: &endpoint.Binding{Shim: &running}, cause: offline.Unreached, want: "does not answer"},
		{binding: &endpoint.Binding{Shim: &running}, want: "runs", passes: true},
	} {
		st := emptyStore(t)
		ep := addRecord(t, st, endpoint.Endpoint{Binding: c.binding})
		ns := &lostNamespace{held: !c.closed}
		reports := &ShimReports{store: st, reported: func(endpoint.Generation, bool) {}, counted: ignoreCount}
		v := View{reports: reports, liveness: &liveness{store: st, dhcp: ns, links: ns}}
		if c.cause != "" {
			report := api.CountersReport{Offline: api.Offline{Cause: c.cause}}
			netlab.Must(t, v.reports.ReportCounters(t.Context(), ep.Generation, report, *c.binding.Shim))
		}
		got, err := v.LastHop(t.Context(), ep)
		if err != nil || !strings.Contains(got.Why, c.want) || (got.Outcome == api.Passes) != c.passes {
			t.Errorf("got %+v, %v; want %q and passes %t", got, err, c.want, c.passes)
		}
	}
}
