package client

import (
	"context"
	"net/url"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// EndpointPolicy returns an endpoint's own policy. Without one the error is NOT_FOUND.
func (c *Client) EndpointPolicy(ctx context.Context, gen endpoint.Generation) (endpoint.Policy, error) {
	return ask[endpoint.Policy](ctx, c, request{route: endpointRoute("GET", gen, "/policy")}, nil)
}

// EndpointList returns an endpoint's list. Its Mode is empty if nothing of its own limits the endpoint's egress.
func (c *Client) EndpointList(ctx context.Context, gen endpoint.Generation) (api.ListReply, error) {
	return ask[api.ListReply](ctx, c, request{route: endpointRoute("GET", gen, "/list"), limit: maxSurveyBytes}, nil)
}

// SetRuntimePart replaces the runtime's list, ports and limit, wholly or not at all. Unchanged connections and ports
// stay. The reply's Runtime has the ports that mknetd has chosen.
func (c *Client) SetRuntimePart(
	ctx context.Context, gen endpoint.Generation, part api.RuntimePart,
) (api.ListReply, error) {
	r := request{route: endpointRoute("PUT", gen, "/list"), body: part, limit: maxSurveyBytes}
	return ask[api.ListReply](ctx, c, r, nil)
}

// ChangeEndpointList edits that list as the operator, so a runtime should call SetRuntimePart instead. Without an
// error the change is in force. Several calls at once lose nothing.
func (c *Client) ChangeEndpointList(
	ctx context.Context, gen endpoint.Generation, req api.ListRequest,
) (api.ListReply, error) {
	return ask[api.ListReply](ctx, c, request{route: endpointRoute("POST", gen, "/list"), body: req}, nil)
}

// FindEndpoints runs endpoint.Find in mknetd, so that the reply has only the matches.
func (c *Client) FindEndpoints(ctx context.Context, name string) ([]endpoint.Endpoint, error) {
	out, err := ask[api.EndpointList](ctx, c, request{route: "GET /v1/endpoints", query: url.Values{"name": {name}}, limit: maxSurveyBytes}, nil)
	return out.Endpoints, err
}
