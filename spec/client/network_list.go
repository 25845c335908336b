package client

import (
	"context"
	"net/url"

	"mknet/spec/api"
)

// NetworkList returns the list of a network of Docker or podman.
func (c *Client) NetworkList(ctx context.Context, name string) (api.NetworkList, error) {
	r := request{route: "GET /v1/policy/network", query: url.Values{"name": {name}}, limit: maxSurveyBytes}
	return ask[api.NetworkList](ctx, c, r, nil)
}

// ChangeNetworkList changes that list. Without an error it is stored, and holds for all running containers.
func (c *Client) ChangeNetworkList(ctx context.Context, req api.NetworkListRequest) (api.NetworkList, error) {
	r := request{route: "POST /v1/policy/network", body: req, limit: maxSurveyBytes}
	return ask[api.NetworkList](ctx, c, r, nil)
}
