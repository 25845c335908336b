package containers

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/privdir"
)

// dockerd must move each link into its container itself. After a live restore it tells links apart only by the
// name that they had on the host. If two have none, it removes one of them twice, and Docker 28 panics
// (moby, libnetwork: restoreOslSandbox, releaseOSSboxResources). So a link takes this way:
//
//  1. Join makes the endpoint with its policy, and leaves the link on the host.
//  2. dockerd moves the link in, and sets its addresses and sysctls.
//  3. dockerd calls EndpointOperInfo before it starts the container's process. The link gets its routes.
//  4. After Leave, dockerd moves the link back. DeleteEndpoint removes the endpoint.

// arrivalTime is how long the sweep leaves a link to dockerd.
const arrivalTime = 10 * time.Second

// handover is what a member knows about the way of its link through dockerd.
type handover struct {
	// DockerPrefix begins dockerd's name of the link. It is empty for podman, and if release 0.5 has made the link.
	DockerPrefix string `json:",omitempty"`
	// Arriving is set until the link is in the container, with its name and routes.
	Arriving bool `json:",omitempty"`

	joined time.Time // zero after a restart of mknetd
}

// dockerPrefix returns a prefix from which Docker 28 makes the link's name, by adding the first number that it has
// not used yet. If there is none, the link gets a name that no other has, and mknetd renames it.
func dockerPrefix(m *member, others []*member) string {
	unique := fmt.Sprintf("mk%.8s-", m.ID)
	prefix := strings.TrimRight(m.IfName, "0123456789")
	for number := 0; prefix != ""; number++ {
		name := prefix + strconv.Itoa(number)
		if name == m.IfName {
			return prefix
		}
		if !slices.ContainsFunc(others, func(o *member) bool { return o.IfName == name && o.DockerPrefix == prefix }) {
			break
		}
	}
	return unique
}

func (s *Server) create(ctx context.Context, m *member, req api.CreateRequest) (endpoint.Endpoint, error) {
	if m.Arriving {
		return s.engine.CreateOutside(ctx, req)
	}
	return s.engine.Create(ctx, req, nil, endpoint.Process{})
}

// joinReply names the link, but no gateway. If dockerd knew a gateway, its DNS server would pass the container's
// queries on from the host's namespace, around the resolver.
func (s *Server) joinReply(id string, ep endpoint.Endpoint) (any, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := s.members[id]
	if m == nil {
		return nil, fmt.Errorf("endpoint %s: has ended during its start", ep.Attachment)
	}
	m.joined = time.Now()
	return map[string]any{
		"InterfaceName":         map[string]string{"SrcName": links.WaitingName(ep.Generation), "DstPrefix": m.DockerPrefix},
		"DisableGatewayService": true, // keeps docker_gwbridge away
	}, nil
}

// dockerOperInfo also comes at other times. dockerd ignores its error, so the sweep tries again and logs it.
func (s *Server) dockerOperInfo(ctx context.Context, c dockerCall) (any, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := s.members[c.EndpointID]
	if m == nil || !m.Arriving {
		return nil, nil
	}
	m.joined = time.Time{}
	return nil, s.receiveLocked(ctx, m)
}

func (s *Server) receiveLocked(ctx context.Context, m *member) error {
	ep, err := s.endpointOf(m)
	if err != nil {
		return err
	}
	if err := s.engine.FinishInside(ctx, ep.Generation); err != nil {
		return err
	}
	m.Arriving = false
	if err := s.save(m.ID+memberSuffix, m, privdir.Unsynced); err != nil {
		return err
	}
	return s.settleLocked(ctx, m.Netns)
}

// receiveLateLocked finishes the links of a container for which mknetd has missed dockerd's call.
func (s *Server) receiveLateLocked(ctx context.Context, netns string) error {
	for _, m := range s.membersLocked(netns) {
		if !m.Arriving || time.Since(m.joined) < arrivalTime {
			continue
		}
		if err := s.receiveLocked(ctx, m); err != nil {
			return err
		}
	}
	return nil
}

// UnsafeToRestore names the running containers to which release 0.5 has given several links that dockerd does not
// know, if dockerd has live restore. Only a new start of the container corrects dockerd's records.
func UnsafeToRestore(ctx context.Context, cfg config.Config) (names []string) {
	s := newServer(nil, cfg, slog.New(slog.DiscardHandler))
	unknown := map[string]int{} // by namespace
	for _, m := range s.readMembers() {
		if !m.ofDocker() || m.DockerPrefix != "" {
			continue
		}
		unknown[m.Netns]++
		if unknown[m.Netns] == 2 {
			names = append(names, cmp.Or(m.Name, m.ContainerID))
		}
	}
	if len(names) == 0 {
		return nil
	}
	var info struct{ LiveRestoreEnabled bool }
	if _, err := askDocker(ctx, "/info", &info); err == nil && !info.LiveRestoreEnabled {
		return nil
	}
	slices.Sort(names)
	return names
}
