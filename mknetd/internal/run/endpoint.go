package run

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"os"
	"strings"

	"mknet/mknetd/internal/subcmd"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

// newRequest returns the part of the ADD that all jobs share. With it, the policy holds from the first packet.
func (j *job) newRequest(network, name string, mode endpoint.Mode) (specapi.CreateRequest, error) {
	text, err := json.Marshal(j.allowed.Spec)
	return specapi.CreateRequest{
		Attachment: endpoint.Attachment{
			Network:     network,
			ContainerID: name,
			IfName:      "eth0",
		},
		RequestID:  strings.ToLower(rand.Text()),
		Mode:       mode,
		HostAccess: endpoint.Deny,
		BasePolicy: endpoint.Policy(text),
	}, err
}

// createEndpoint sets j.endpoint. Call deleteEndpoint also after an error.
func (j *job) createEndpoint(ctx context.Context, c *client.Client, req specapi.CreateRequest, ns *os.File) error {
	ep, err := c.CreateEndpoint(ctx, req, ns)
	j.endpoint = ep
	if err != nil {
		return err
	}
	same, err := c.SetEndpointPolicy(ctx, ep.Generation, ep.Policy) // only this call returns warnings
	j.Warn(same.Warnings...)
	return err
}

func (j *job) deleteEndpoint(ctx context.Context, c *client.Client) {
	if j.endpoint.Generation.IsZero() {
		return
	}
	if _, err := c.DeleteEndpoint(ctx, j.endpoint.Generation); err != nil {
		j.Warn("mknetd will remove the endpoint later: " + subcmd.Message(err))
	}
}

func (j *job) flowRequest() specapi.FlowRequest {
	return specapi.FlowRequest{Endpoint: j.endpoint.Generation.String()}
}
