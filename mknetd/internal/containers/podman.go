package containers

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"mknet/mknetd/internal/names/dockerdns"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// podmanContainer is the input of setup and teardown (netavark, plugin-API.md).
type podmanContainer struct {
	ID      string `json:"container_id"`
	Name    string `json:"container_name"`
	Network podmanNetwork
	Own     struct {
		Aliases   []string
		Options   map[string]string
		IfName    string       `json:"interface_name"`
		Addresses []netip.Addr `json:"static_ips"`
		MAC       endpoint.MAC `json:"static_mac"`
	} `json:"network_options"`
	Ports []struct {
		Host      uint16 `json:"host_port"`
		Container uint16 `json:"container_port"`
		HostIP    string `json:"host_ip"`
		Protocol  string // or several, with commas
		Range     uint16
	} `json:"port_mappings"`
}

func (s *Server) podmanRoutes(mux *http.ServeMux) {
	handle(mux, "/Netavark.Create", s.podmanCreate)
	handle(mux, "/Netavark.Setup", s.podmanSetup)
	handle(mux, "/Netavark.Teardown", func(ctx context.Context, c pluginCall[podmanContainer]) (any, error) {
		return nil, s.leave(ctx, c.Input.memberID())
	})
}

func (c podmanContainer) memberID() string { return fmt.Sprintf("%s-%.12s", c.ID, c.Network.ID) }

func (c podmanContainer) ports() (ports []port) {
	for _, p := range c.Ports {
		for protocol := range strings.SplitSeq(p.Protocol, ",") {
			for i := range max(p.Range, 1) {
				ports = append(ports, port{p.Host + i, p.Container + i, protocol, p.HostIP})
			}
		}
	}
	return ports
}

// ipam returns the address that podman has chosen in a family, or nil.
func (c podmanContainer) ipam(inFamily func(netip.Addr) bool) *api.IPAMResult {
	for _, s := range c.Network.Subnets {
		if i := slices.IndexFunc(c.Own.Addresses, s.Subnet.Contains); i >= 0 && inFamily(s.Subnet.Addr()) {
			return &api.IPAMResult{Type: "podman", Address: netip.PrefixFrom(c.Own.Addresses[i], s.Subnet.Bits()), Gateway: s.Gateway}
		}
	}
	return nil
}

func (m *member) addresses() []*api.IPAMResult {
	return slices.DeleteFunc([]*api.IPAMResult{m.IPAM, m.IPAM6}, func(a *api.IPAMResult) bool { return a == nil })
}

func (s *Server) podmanSetup(ctx context.Context, call pluginCall[podmanContainer]) (any, error) {
	c := call.Input
	m := member{
		ID: c.memberID(), Attachment: endpoint.Attachment{Network: "podman-" + c.Network.Name, ContainerID: c.ID, IfName: c.Own.IfName},
		Name: c.Name, Aliases: c.Own.Aliases, Netns: call.Netns, Net: c.Network.network(), Options: c.Own.Options,
		NetworkName: c.Network.Name,
		MAC:         c.Own.MAC, IPAM: c.ipam(netip.Addr.Is4), IPAM6: c.ipam(netip.Addr.Is6), Ports: c.ports(),
	}
	if m.IPAM == nil {
		return nil, errors.New("the container has no IPv4 address in the network's subnet")
	}
	if err := s.finishTeardowns(ctx); err != nil {
		return nil, err
	}
	ep, err := s.join(ctx, m)
	if err != nil {
		return nil, err
	}
	var subnets []map[string]any
	for _, a := range m.addresses() {
		subnets = append(subnets, map[string]any{"ipnet": a.Address, "gateway": a.Gateway})
	}
	status := map[string]any{"interfaces": map[string]any{ep.IfName: map[string]any{"mac_address": ep.PodMAC(), "subnets": subnets}}}
	if c.Network.DNS {
		status["dns_server_ips"], status["dns_search_domains"] = []netip.Addr{dockerdns.ServerFor(c.Network.ID)}, []string{dockerdns.SearchDomain}
	}
	return status, nil
}
