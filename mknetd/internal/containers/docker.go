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
	"slices"
	"strings"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/spec/privdir"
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

type dockerNetwork struct {
	network
	Gateways []netip.Addr // one for each subnet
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

func (s *Server) dockerCreateNetwork(ctx context.Context, c dockerCall) (any, error) {
	if err := checkDockerVersion(ctx); err != nil {
		return nil, err
	}
	if len(c.IPv4Data) == 0 {
		return nil, errors.New("a network needs IPv4, so leave out --ipv4=false")
	}
	var n dockerNetwork
	for _, data := range slices.Concat(c.IPv4Data, c.IPv6Data) {
		n.Subnets, n.Gateways = append(n.Subnets, data.Pool.Masked()), append(n.Gateways, data.Gateway.Addr())
	}
	if err := errors.Join(c.option("generic", &n.Options), c.option("internal", &n.Internal)); err != nil {
		return nil, err
	}
	delete(n.Options, "com.docker.network.enable_ipv4") // dockerd has acted on these
	delete(n.Options, "com.docker.network.enable_ipv6")
	if err := s.checkNetwork(n.network, n.Gateways); err != nil {
		return nil, err
	}
	return nil, s.save(c.NetworkID+dockerNetworkSuffix, n, privdir.Synced)
}

// ipam returns nil if the address is not one of the network's.
func (n dockerNetwork) ipam(address netip.Prefix) *api.IPAMResult {
	i := slices.Index(n.Subnets, address.Masked())
	if i < 0 || i >= len(n.Gateways) {
		return nil
	}
	return &api.IPAMResult{Type: "docker", Address: address, Gateway: n.Gateways[i]}
}

func (s *Server) dockerCreateEndpoint(_ context.Context, c dockerCall) (reply any, _ error) {
	var n dockerNetwork
	if err := s.load(c.NetworkID+dockerNetworkSuffix, &n); err != nil {
		return nil, fmt.Errorf("the options of this network are lost, so remove it and create it again: %w", err)
	}
	m := member{
		ID: c.EndpointID, Attachment: endpoint.Attachment{Network: fmt.Sprintf("docker-%.12s", c.NetworkID), ContainerID: c.EndpointID},
		DockerNetwork: c.NetworkID, Net: n.network, Options: map[string]string{},
		MAC: c.Interface.MacAddress, IPAM: n.ipam(c.Interface.Address), IPAM6: n.ipam(c.Interface.AddressIPv6),
	}
	if m.IPAM == nil {
		return nil, fmt.Errorf("address %s: is in no subnet of the network", c.Interface.Address)
	}
	for key, text := range c.Options {
		if value := ""; !strings.HasPrefix(key, "com.docker.") {
			if err := json.Unmarshal(text, &value); err != nil {
				return nil, fmt.Errorf("option %.80q: %w", key, err)
			}
			m.Options[key] = value
		}
	}
	if m.MAC.IsZero() { // for `docker inspect`
		m.MAC = endpoint.NewGeneration().PeerMAC()
		reply = map[string]any{"Interface": map[string]any{"MacAddress": m.MAC}}
	}
	return reply, s.save(m.ID+dockerEndpointSuffix, m, privdir.Unsynced)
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
	known, _ := dockerContainers(ctx, c.NetworkID) // else followDocker asks later
	m.Netns, m.Name = c.SandboxKey, known[m.ID].Name
	if id := dockerID(ctx, m.Name); id != "" {
		m.ContainerID, m.confirmed = id, true
	}
	_, err = s.join(ctx, m)
	return map[string]bool{"DisableGatewayService": true}, err // keeps docker_gwbridge away
}

func (c dockerCall) ports() (ports []port, _ error) {
	var bindings []struct {
		Proto                       uint8
		Port, HostPort, HostPortEnd uint16
		HostIP                      string
	}
	err := c.option("portmap", &bindings)
	for _, b := range bindings {
		if b.HostPort == 0 || b.HostPortEnd > b.HostPort {
			return nil, fmt.Errorf("port %d: name one port of the host, as in -p 8080:%[1]d, because Docker cannot show a port that a driver chooses", b.Port)
		}
		ports = append(ports, port{b.HostPort, b.Port, protocolNames[policy.Protocol(b.Proto)], b.HostIP})
	}
	return ports, err
}
