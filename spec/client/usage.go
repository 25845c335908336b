package client

import (
	"context"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Usage returns the packets and bytes that have passed to and from an endpoint since its ADD. They never go down.
// For the last 4,096 deleted endpoints, it returns the final totals.
func (c *Client) Usage(ctx context.Context, gen endpoint.Generation) (api.Traffic, error) {
	return ask[api.Traffic](ctx, c, request{route: endpointRoute("GET", gen, "/usage")}, nil)
}

// SetBandwidth replaces the whole limit of a running endpoint. The zero value lifts it. Open connections stay.
func (c *Client) SetBandwidth(ctx context.Context, gen endpoint.Generation, limit endpoint.Bandwidth) error {
	return c.call(ctx, request{route: endpointRoute("PUT", gen, "/bandwidth"), body: limit}, nil)
}
