package containers

import "time"

// handover is what a member knows about the way of its link through dockerd.
type handover struct {
	// DockerPrefix begins dockerd's name of the link. It is empty for podman, and if release 0.5 has made the link.
	DockerPrefix string `json:",omitempty"`
	// Arriving is set until the link is in the container, with its name and routes.
	Arriving bool `json:",omitempty"`

	joined time.Time // zero after a restart of mknetd
}
