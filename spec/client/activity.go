package client

import (
	"context"
	"net/netip"
	"net/url"

	"mknet/spec/api"
)

// Activity returns the totals of all endpoints.
func (c *Client) Activity(ctx context.Context) (api.ActivityList, error) {
	return ask[api.ActivityList](ctx, c, request{route: "GET /v1/activity", limit: maxSurveyBytes}, nil)
}

// Opened lists the addresses that domain names have opened for the endpoints with this name.
func (c *Client) Opened(ctx context.Context, name string) ([]api.Opened, error) {
	out, err := ask[api.OpenedList](ctx, c, request{route: "GET /v1/addresses", query: url.Values{"name": {name}}, limit: maxSurveyBytes}, nil)
	return out.Addresses, err
}

// PoliciesByAddress returns the NetworkACL and the SecurityGroups of each endpoint, as KIND/NAME.
func (c *Client) PoliciesByAddress(ctx context.Context) (map[netip.Addr][]string, error) {
	out, err := ask[api.PolicyList](ctx, c, request{route: "GET /v1/policy", limit: maxSurveyBytes}, nil)
	return out.Endpoints, err
}
