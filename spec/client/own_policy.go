package client

import (
	"context"
	"net/url"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// SetEndpointPolicy replaces an endpoint's own policy. Without an error it is stored and
// enforced. To make p, encode a policy.SecurityGroupSpec as JSON.
func (c *Client) SetEndpointPolicy(ctx context.Context, gen endpoint.Generation, p endpoint.Policy) (api.PolicyChange, error) {
	return ask[api.PolicyChange](ctx, c, request{route: endpointRoute("PUT", gen, "/policy"), body: p}, nil)
}

// EndpointPolicy returns an endpoint's own policy. Without one the error is NOT_FOUND.
func (c *Client) EndpointPolicy(ctx context.Context, gen endpoint.Generation) (endpoint.Policy, error) {
	return ask[endpoint.Policy](ctx, c, request{route: endpointRoute("GET", gen, "/policy")}, nil)
}

// WidenEndpointPolicy adds the egress rules of p to an endpoint's own policy. Several calls at once lose nothing.
func (c *Client) WidenEndpointPolicy(ctx context.Context, gen endpoint.Generation, p endpoint.Policy) (api.PolicyChange, error) {
	return ask[api.PolicyChange](ctx, c, request{route: endpointRoute("POST", gen, "/policy"), body: p}, nil)
}

// NarrowEndpointPolicy is the inverse of WidenEndpointPolicy. If a peer of p is not in the policy, or
// would stay open, the error is FAILED_PRECONDITION, and nothing changes.
func (c *Client) NarrowEndpointPolicy(
	ctx context.Context, gen endpoint.Generation, p endpoint.Policy,
) (api.PolicyChange, error) {
	return ask[api.PolicyChange](ctx, c, request{route: endpointRoute("POST", gen, "/policy/revoke"), body: p}, nil)
}

// RemoveEndpointPolicy returns to an endpoint's BasePolicy, or else removes its own policy. It is no error if there is none.
func (c *Client) RemoveEndpointPolicy(ctx context.Context, gen endpoint.Generation) (api.PolicyChange, error) {
	return ask[api.PolicyChange](ctx, c, request{route: endpointRoute("DELETE", gen, "/policy")}, nil)
}

// EndpointList returns an endpoint's list. Its Mode is empty if nothing of its own limits the endpoint's egress.
func (c *Client) EndpointList(ctx context.Context, gen endpoint.Generation) (api.List, error) {
	return ask[api.List](ctx, c, request{route: endpointRoute("GET", gen, "/list"), limit: maxSurveyBytes}, nil)
}

// SetRuntimePart replaces the runtime's list, ports and limit, wholly or not at all. Unchanged connections and ports
// stay. The reply's Runtime has the ports that mknetd has chosen.
func (c *Client) SetRuntimePart(ctx context.Context, gen endpoint.Generation, part api.RuntimePart) (api.List, error) {
	r := request{route: endpointRoute("PUT", gen, "/list"), body: part, limit: maxSurveyBytes}
	return ask[api.List](ctx, c, r, nil)
}

// ChangeEndpointList edits that list as the operator, so a runtime should call SetRuntimePart instead. Without an
// error the change is in force. Several calls at once lose nothing.
func (c *Client) ChangeEndpointList(
	ctx context.Context, gen endpoint.Generation, req api.ListRequest,
) (api.List, error) {
	return ask[api.List](ctx, c, request{route: endpointRoute("POST", gen, "/list"), body: req}, nil)
}

// FindEndpoints runs endpoint.Find in mknetd, so that the reply has only the matches.
func (c *Client) FindEndpoints(ctx context.Context, name string) ([]endpoint.Endpoint, error) {
	out, err := ask[api.EndpointList](ctx, c, request{route: "GET /v1/endpoints", query: url.Values{"name": {name}}, limit: maxSurveyBytes}, nil)
	return out.Endpoints, err
}
