package api

import (
	"strings"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// patterns returns the paths of a route. A route of one endpoint has a second path, with the endpoint's attachment.
func (r route) patterns() []string {
	method, rest, ofEndpoint := strings.Cut(r.pattern, "/v1/endpoints/{generation}")
	if !ofEndpoint {
		return []string{r.pattern}
	}
	return []string{r.pattern, method + "/v1/attachments/{network}/{containerID}/{ifName}" + rest}
}

// findByAttachment sets c.id from the attachment in the path.
func (c *call) findByAttachment() error {
	c.attachment = endpoint.Attachment{
		Network:     c.r.PathValue("network"),
		ContainerID: c.r.PathValue("containerID"),
		IfName:      c.r.PathValue("ifName"),
	}
	if err := c.attachment.Validate(); err != nil {
		return err
	}
	ep, err := c.s.cfg.Parts.Endpoints.Find(c.selector())
	c.id = ep.Generation
	c.note(c.attachment, c.id)
	if c.route.deleted && api.CodeOf(err) == api.NotFound {
		return nil
	}
	return err
}

// selector names the endpoint of the path.
func (c *call) selector() api.Selector {
	return api.Selector{Generation: c.id, Attachment: c.attachment}
}
