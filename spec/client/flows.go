package client

import (
	"context"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"sync"

	"mknet/spec/api"
)

// Flows calls f with each page of flow records, until it has seen all. With req.Wait it goes
// on until ctx ends, f fails or req.Endpoint is deleted. A client made WithPatience gets each
// record once, even if mknetd restarts.
func (c *Client) Flows(ctx context.Context, req api.FlowRequest, f func(api.FlowPage) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r := request{route: "POST /v1/flows", limit: maxSurveyBytes}
	readerOf := func(req api.FlowRequest) func() ([]byte, error) {
		r := r
		r.body = req
		return sync.OnceValues(func() ([]byte, error) { return ask[[]byte](ctx, c, r, nil) })
	}
	read := readerOf(req)
	expected := 0 // records
	for {
		body, err := read()
		if err != nil {
			return err
		}
		var cursor struct {
			Next string `json:"next"`
			More bool   `json:"more"`
		}
		_ = unmarshalPage(body, &cursor) // the whole page has the same error
		req.After = cursor.Next
		read = readerOf(req)
		if cursor.More { // mknetd encodes the next page while we decode this one
			go func(ahead func() ([]byte, error)) { _, _ = ahead() }(read)
		}
		page := api.FlowPage{Flows: make([]api.Flow, 0, expected)}
		if err := unmarshalPage(body, &page); err != nil {
			return c.bad(r, "%s", err)
		}
		if err := f(page); err != nil || !page.More && (page.Ended || !req.Wait) {
			return err
		}
		expected = len(page.Flows)
	}
}

// unmarshalPage uses version 2, which needs one pass less over the body. Its search for duplicate names would cost as
// much.
func unmarshalPage(body []byte, into any) error {
	return json.Unmarshal(body, into, jsontext.AllowDuplicateNames(true))
}

// FlowSummary lets mknetd count the flow records of each name and verdict.
func (c *Client) FlowSummary(ctx context.Context, req api.FlowSummaryRequest) (api.FlowSummary, error) {
	return ask[api.FlowSummary](ctx, c, request{route: "POST /v1/flows/summary", body: req, limit: maxSurveyBytes}, nil)
}
