package flowlog

import (
	"context"

	"mknet/mknetd/internal/flows/summary"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Summary counts the records in bounded memory. existing lists the node's endpoints.
func (l *Log) Summary(
	ctx context.Context, req api.FlowSummaryRequest, existing func() []endpoint.Endpoint,
) (api.FlowSummary, error) {
	if req.Filter.After != "" || req.Filter.Wait {
		return api.FlowSummary{}, api.Errorf(api.InvalidArgument, "filter: a summary takes neither `after` nor `wait`")
	}
	if req.Filter.Traces {
		return api.FlowSummary{}, api.Errorf(api.InvalidArgument, "filter.traces: a summary counts only traffic")
	}
	if req.MaxPorts < 0 {
		return api.FlowSummary{}, api.Errorf(api.InvalidArgument, "maxPorts %d: must not be negative", req.MaxPorts)
	}
	table, filter := summary.NewTable(req)
	wanted, err := filterOf(filter)
	if err != nil {
		return api.FlowSummary{}, err
	}
	id, at, err := l.start(filter, existing)
	if err != nil {
		return api.FlowSummary{}, err
	}
	// The pages are those of Page, so a client that adds them itself gets the same rows.
	var flows []api.Flow
	for ctx.Err() == nil {
		var v *view
		v, flows, err = l.next(id, filter.Endpoint, at, wanted, flows)
		if err != nil {
			return api.FlowSummary{}, err
		}
		if !table.AddBounded(flows) {
			return api.FlowSummary{}, api.Errorf(api.ResourceExhausted,
				"this summary would take too much of mknetd's memory: narrow the filter, or read POST /v1/flows")
		}
		at = v.at
		if at >= v.end {
			return api.FlowSummary{Rows: append([]api.FlowRow{}, table.Rows()...), Gap: l.gapSince(filter.Since)}, nil
		}
	}
	return api.FlowSummary{}, context.Cause(ctx)
}
