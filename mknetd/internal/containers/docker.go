package containers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/netip"
	"os"
	"strings"

	"mknet/spec/endpoint"
)

// dockerd tells a network's options only at CreateNetwork, and a container's only at CreateEndpoint.
const dockerNetworkSuffix, dockerEndpointSuffix = ".docker-network", ".docker-endpoint"

// dockerCall has the fields of all calls to a remote driver (moby, libnetwork/drivers/remote/api).
type dockerCall struct {
	NetworkID, EndpointID, SandboxKey string
	IPv4Data, IPv6Data                []struct{ Pool, Gateway netip.Prefix }
	Interface                         struct {
		Address, AddressIPv6 netip.Prefix
		MacAddress           endpoint.MAC
	}
	Options map[string]json.RawMessage
}

func (c dockerCall) option(key string, value any) error {
	if text, ok := c.Options["com.docker.network."+key]; ok {
		if err := json.Unmarshal(text, value); err != nil {
			return fmt.Errorf("option %s of dockerd: %w", key, err)
		}
	}
	return nil
}

func (s *Server) dockerRoutes(mux *http.ServeMux) {
	const driver = "/NetworkDriver."
	handle(mux, "/Plugin.Activate", s.dockerActivate)
	handle(mux, driver+"GetCapabilities", func(context.Context, dockerCall) (any, error) {
		return map[string]string{"Scope": "local"}, nil
	})
	handle(mux, driver+"CreateNetwork", s.dockerCreateNetwork)
	handle(mux, driver+"CreateEndpoint", s.dockerCreateEndpoint)
	handle(mux, driver+"Join", s.dockerJoin)
	handle(mux, driver+"Leave", func(ctx context.Context, c dockerCall) (any, error) {
		return nil, s.leave(ctx, c.EndpointID)
	})
	handle(mux, driver+"DeleteEndpoint", func(ctx context.Context, c dockerCall) (any, error) { // may come without Leave
		return nil, errors.Join(s.leave(ctx, c.EndpointID), s.remove(c.EndpointID+dockerEndpointSuffix))
	})
	handle(mux, driver+"DeleteNetwork", func(_ context.Context, c dockerCall) (any, error) {
		return nil, s.remove(c.NetworkID + dockerNetworkSuffix)
	})
	for _, name := range []string{"EndpointOperInfo", "DiscoverNew", "DiscoverDelete", "ProgramExternalConnectivity", "RevokeExternalConnectivity"} {
		handle(mux, driver+name, func(context.Context, struct{}) (any, error) { return nil, nil })
	}
}

// dockerActivate is the first call of each dockerd, so no container is about to join.
func (s *Server) dockerActivate(ctx context.Context, _ dockerCall) (any, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sweepLocked(ctx)
	for _, name := range s.files(dockerEndpointSuffix) {
		if m := s.members[strings.TrimSuffix(name, dockerEndpointSuffix)]; m != nil {
			m.confirmed = false
		} else {
			_ = s.remove(name) // it only takes room
		}
	}
	return map[string][]string{"Implements": {"NetworkDriver"}}, nil
}

// dockerJoin tells dockerd of no link and no gateway. If dockerd knew a gateway, its DNS server would
// pass the container's queries on from the host's namespace, around the resolver.
func (s *Server) dockerJoin(ctx context.Context, c dockerCall) (_ any, err error) {
	var m member
	if err := s.load(c.EndpointID+dockerEndpointSuffix, &m); err != nil {
		return nil, err
	}
	// An older dockerd also has the namespace if the container runs already.
	if err := checkDockerVersion(ctx); err != nil {
		return nil, err
	}
	if _, err := os.Stat(c.SandboxKey); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("the container has no namespace %s: this driver needs Docker %d or newer, as root on this host", c.SandboxKey, oldestDocker)
	}
	if m.Ports, err = c.ports(); err != nil {
		return nil, err
	}
	m.Netns = c.SandboxKey
	if err := s.identify(ctx, &m); err != nil {
		return nil, err
	}
	_, err = s.join(ctx, m)
	return map[string]bool{"DisableGatewayService": true}, err // keeps docker_gwbridge away
}
