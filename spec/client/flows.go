package client

import (
	"context"
	"encoding/json/jsontext"
	"encoding/json/v2"

	"mknet/spec/api"
)

// Flows calls f with each page of flow records, until it has seen all. With req.Wait it goes
// on until ctx ends, f fails or req.Endpoint is deleted. A client made WithPatience gets each
// record once, even if mknetd restarts.
func (c *Client) Flows(ctx context.Context, req api.FlowRequest, f func(api.FlowPage) error) error {
	expected := 0 // records
	for {
		r := request{route: "POST /v1/flows", body: req, limit: maxSurveyBytes}
		body, err := ask[[]byte](ctx, c, r, nil)
		if err != nil {
			return err
		}
		// Version 2 needs one pass less over the body. Its search for duplicate names would cost as much.
		page := api.FlowPage{Flows: make([]api.Flow, 0, expected)}
		if err := json.Unmarshal(body, &page, jsontext.AllowDuplicateNames(true)); err != nil {
			return c.bad(r, "%s", err)
		}
		if err := f(page); err != nil || !page.More && (page.Ended || !req.Wait) {
			return err
		}
		req.After = page.Next
		expected = len(page.Flows)
	}
}

// FlowSummary lets mknetd count the flow records of each name and verdict.
func (c *Client) FlowSummary(ctx context.Context, req api.FlowSummaryRequest) (api.FlowSummary, error) {
	return ask[api.FlowSummary](ctx, c, request{route: "POST /v1/flows/summary", body: req, limit: maxSurveyBytes}, nil)
}
