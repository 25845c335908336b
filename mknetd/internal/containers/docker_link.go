package containers

import (
	"context"
	"time"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// handover is what a member knows about the way of its link through dockerd.
type handover struct {
	// DockerPrefix begins dockerd's name of the link. It is empty for podman, and if release 0.5 has made the link.
	DockerPrefix string `json:",omitempty"`
	// Arriving is set until the link is in the container, with its name and routes.
	Arriving bool `json:",omitempty"`

	joined time.Time // zero after a restart of mknetd
}

func (s *Server) create(ctx context.Context, _ *member, req api.CreateRequest) (endpoint.Endpoint, error) {
	return s.engine.Create(ctx, req, nil, endpoint.Process{})
}
