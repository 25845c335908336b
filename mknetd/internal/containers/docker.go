package containers

import (
	"cmp"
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
	for name, answer := range map[string]dockerAnswer{
		"CreateNetwork":    s.dockerCreateNetwork,
		"DeleteNetwork":    s.dockerDeleteNetwork,
		"CreateEndpoint":   s.dockerCreateEndpoint,
		"DeleteEndpoint":   s.dockerDeleteEndpoint,
		"Join":             s.dockerJoin,
		"EndpointOperInfo": s.dockerOperInfo,
	} {
		handle(mux, driver+name, s.unlessCutOff(answer))
	}
	for _, name := range []string{
		"Leave", // dockerd still needs the link, and DeleteEndpoint follows
		"DiscoverNew", "DiscoverDelete", "ProgramExternalConnectivity", "RevokeExternalConnectivity",
	} {
		handle(mux, driver+name, func(context.Context, struct{}) (any, error) { return nil, nil })
	}
}

const cutOff = "mknetd was killed during this call"

type dockerAnswer = func(context.Context, dockerCall) (any, error)

// unlessCutOff refuses a call that dockerd repeats without its body, after a crash of mknetd.
func (s *Server) unlessCutOff(answer dockerAnswer) dockerAnswer {
	return func(ctx context.Context, c dockerCall) (any, error) {
		if c.NetworkID != "" || c.EndpointID != "" {
			return answer(withDockerdAwake(ctx), c)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, m := range s.members { // the call may have removed any of them, so followDocker must ask
			m.confirmed = false
		}
		return nil, errors.New(cutOff + ", and dockerd cannot repeat it: run the command again")
	}
}

func (s *Server) dockerDeleteNetwork(_ context.Context, c dockerCall) (any, error) {
	return nil, s.remove(c.NetworkID + dockerNetworkSuffix)
}

func (s *Server) dockerDeleteEndpoint(ctx context.Context, c dockerCall) (any, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return nil, s.forgetLocked(ctx, c.EndpointID)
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

func (s *Server) dockerJoin(ctx context.Context, c dockerCall) (_ any, err error) {
	var m member
	if err := s.load(c.EndpointID+dockerEndpointSuffix, &m); err != nil {
		return nil, err
	}
	if _, err := os.Stat(c.SandboxKey); errors.Is(err, fs.ErrNotExist) {
		return nil, cmp.Or(checkDockerVersion(ctx), fmt.Errorf(
			"the container has no namespace %s: this driver needs Docker %d or newer, as root on this host",
			c.SandboxKey, oldestDocker))
	}
	m.Ports, err = c.ports()
	if err != nil {
		return nil, err
	}
	for i, p := range m.Ports {
		m.Ports[i].HostIP = cmp.Or(p.HostIP, m.Net.HostIP)
	}
	m.Netns = c.SandboxKey
	if err := s.identify(ctx, &m); err != nil {
		return nil, err
	}
	if m.connecting || m.ContainerID == m.ID { // an older dockerd also has the namespace of a running container
		if err := checkDockerVersion(ctx); err != nil {
			return nil, err
		}
	}
	ep, err := s.join(ctx, m)
	if err != nil {
		return nil, err
	}
	return s.joinReply(m.ID, ep)
}
