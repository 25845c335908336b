package containers

import (
	"cmp"
	"slices"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// A member's file is not synced, because no container outlives a boot.
const memberSuffix = ".member"

// member is one container in one network.
type member struct {
	ID                  string // unique, and a part of a file's name
	endpoint.Attachment        // without IfName, join chooses one
	Name, Netns         string
	Aliases             []string
	Net                 network
	Options             map[string]string // of this container
	MAC                 endpoint.MAC
	IPAM, IPAM6         *api.IPAMResult
	Ports               []port   // all members of a container have the same
	Listed              bool     // the container has had a list, so it stays confined if it loses that network
	DockerNetwork       string   // empty for podman
	LateID              string   // the container's, if a starting dockerd could not tell it at Join
	ExtraHosts          string   // of --add-host, in the form of /etc/hosts
	NetworkName         string   // as the engine calls it
	DNS                 []string `json:",omitempty"` // of --dns
	OwnResolvConf       bool     `json:",omitempty"` // podman writes --dns there, because the network has --disable-dns
	Unmet               []Unmet  `json:",omitempty"`

	routing
	handover
	publishing

	connecting bool // the container ran before this Join
	enforced   bool // see listed.enforces
	confirmed  bool // dockerd has told this process its name
}

func (s *Server) endpointOf(m *member) (endpoint.Endpoint, error) {
	return s.engine.Find(api.Selector{Attachment: m.Attachment})
}

// membersLocked returns those of one container, in a fixed order.
func (s *Server) membersLocked(netns string) (all []*member) {
	for _, m := range s.members {
		if m.Netns == netns {
			all = append(all, m)
		}
	}
	slices.SortFunc(all, func(a, b *member) int { return cmp.Compare(a.IfName, b.IfName) })
	return all
}

func (m *member) ofDocker() bool { return m.DockerNetwork != "" }
