package run

import (
	"cmp"
	"context"
	"crypto/rand"
	"os"
	"strings"

	"mknet/mknetd/internal/commands/subcmd"
	"mknet/mknetd/internal/policy/lists"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// newRequest returns the part of the ADD that all jobs share. With it, the policy holds from the first packet.
func (j *job) newRequest(network, name string, mode endpoint.Mode) specapi.CreateRequest {
	list := j.allowed.list
	document := list.Policy.Spec()
	document.EgressDefault = cmp.Or(document.EgressDefault, policy.Reject) // the ADD refuses an empty policy
	list.Policy = nil
	return specapi.CreateRequest{
		Attachment: endpoint.Attachment{
			Network:     network,
			ContainerID: name,
			IfName:      "eth0",
		},
		RequestID:  strings.ToLower(rand.Text()),
		Mode:       mode,
		HostAccess: endpoint.Deny,
		Bandwidth:  j.limit.OrNil(),
		BasePolicy: lists.Text(document),
		List:       list.Encode(),
	}
}

// createEndpoint sets j.endpoint. Call deleteEndpoint also after an error.
func (j *job) createEndpoint(ctx context.Context, c *client.Client, req specapi.CreateRequest, ns *os.File) error {
	ctx, done := j.Shutdown.LimitCall(ctx)
	defer done()
	ep, err := c.CreateEndpoint(ctx, req, ns)
	j.endpoint = ep
	if err != nil {
		return err
	}
	list, err := c.EndpointList(ctx, ep.Generation) // the reply to an ADD has no warnings
	j.WarnOfReply(list.Warnings, list.Reasons)
	return err
}

// deleteEndpoint sends the DEL, unless it has done so before.
func (j *job) deleteEndpoint(ctx context.Context, c *client.Client) {
	if j.endpoint.Generation.IsZero() || j.deleted {
		return
	}
	j.deleted = true
	ctx, done := j.Shutdown.LimitCall(ctx)
	defer done()
	if _, err := c.DeleteEndpoint(ctx, j.endpoint.Generation); err != nil {
		j.Warn("mknetd will remove the endpoint later: " + subcmd.Message(err))
	}
}

func (j *job) flowRequest() specapi.FlowRequest {
	return specapi.FlowRequest{Endpoint: j.endpoint.Generation.String()}
}
