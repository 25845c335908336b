package containers

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"mknet/internal/traits"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/privdir"
)

type dockerNetwork struct {
	network
	Gateways []netip.Addr // one for each subnet
	Bridges  []neighbour  `json:",omitempty"` // the networks of other drivers, once a container has shared one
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
	given := n.Options
	if err := n.setOptions(given, true); err != nil {
		return nil, err
	}
	if err := n.setOptions(withBridgeDefaults(given, bridgeDefaults(dockerdArgs())), true); err != nil {
		return nil, fmt.Errorf("dockerd has a default for bridges, which you must overrule for this network: %w", err)
	}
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
	return &api.IPAMResult{Type: traits.Docker, Address: address, Gateway: n.Gateways[i]}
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
	if err := m.setDockerOptions(c.Options); err != nil {
		return nil, err
	}
	if m.MAC.IsZero() { // for `docker inspect`
		m.MAC = endpoint.NewGeneration().PeerMAC()
		reply = map[string]any{"Interface": map[string]any{"MacAddress": m.MAC}}
	}
	return reply, s.save(m.ID+dockerEndpointSuffix, m, privdir.Unsynced)
}
