package client

import (
	"context"
	"net/url"

	"mknet/spec/endpoint"
)

// EndpointOf returns the endpoint of an attachment. A CNI result lacks the generation, which the other methods take.
func (c *Client) EndpointOf(ctx context.Context, a endpoint.Attachment) (endpoint.Endpoint, error) {
	if err := a.Validate(); err != nil {
		return endpoint.Endpoint{}, err
	}
	r := request{route: "GET /v1/attachments/" + a.Network + "/" + a.ContainerID + "/" + url.PathEscape(a.IfName)}
	return ask(ctx, c, r, func(ep endpoint.Endpoint) string { return checkAttachment(ep, a) })
}
