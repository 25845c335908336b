package podman

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/optional/containers/wanted"
)

type podmanSubnet struct {
	Subnet  netip.Prefix    `json:"subnet"`
	Gateway netip.Addr      `json:"gateway,omitzero"`
	Leases  json.RawMessage `json:"lease_range,omitempty"`
}

// podmanNetwork comes with each call, so mknetd stores none.
type podmanNetwork struct {
	Name, ID   string
	Subnets    []podmanSubnet
	Routes     []any
	Internal   bool
	Options    map[string]string
	Bridge     string                  `json:"network_interface"`
	IPv6       bool                    `json:"ipv6_enabled"`
	DNS        bool                    `json:"dns_enabled"`
	DNSServers []string                `json:"network_dns_servers"`
	IPAM       struct{ Driver string } `json:"ipam_options"`
}

func (p podmanNetwork) parse() (wanted.Network, error) {
	n := wanted.Network{Internal: p.Internal}
	for _, s := range p.Subnets {
		n.Subnets = append(n.Subnets, s.Subnet.Masked())
	}
	err := n.SetOptions(p.Options, false)
	return n, err
}

// podmanCreate completes a network. podman neither chooses nor checks the subnets of a plugin.
func (s *Protocol) podmanCreate(_ context.Context, c pluginCall[json.RawMessage]) (any, error) {
	var n podmanNetwork
	var reply map[string]any // keeps labels, and the fields of later releases
	switch err := errors.Join(json.Unmarshal(c.Input, &n), json.Unmarshal(c.Input, &reply)); {
	case err != nil:
		return nil, err
	case n.ID == "":
		return nil, errors.New("the network has no ID")
	case n.IPAM.Driver != "" && n.IPAM.Driver != "host-local":
		return nil, errors.New("the addresses come from the subnet, so leave out --ipam-driver")
	case len(n.Routes) > 0:
		return nil, errors.New("the host routes all packets, so leave out --route")
	case len(n.DNSServers) > 0:
		return nil, errors.New("mknetd's configuration names the DNS servers, so leave out --dns")
	}
	used, err := s.usedSubnets()
	if err == nil {
		err = n.completeSubnets(used)
	}
	if err != nil {
		return nil, err
	}
	var gateways []netip.Addr
	for i, subnet := range n.Subnets { // without a gateway, podman gives that address to a container
		n.Subnets[i].Gateway = cmp.Or(subnet.Gateway, subnet.Subnet.Masked().Addr().Next())
		gateways = append(gateways, n.Subnets[i].Gateway)
	}
	reply["subnets"] = n.Subnets
	reply["ipv6_enabled"] = n.IPv6
	reply["ipam_options"] = map[string]string{"driver": "host-local"}
	parsed, err := n.parse()
	if err != nil {
		return nil, err
	}
	if err := s.Check(&parsed, gateways); err != nil {
		return nil, err
	}
	if parsed.ListFile != "" { // podman stores the reply, and sends its options with each setup
		delete(n.Options, wanted.OptionLearn)
		maps.Copy(n.Options, parsed.Options)
		reply["options"] = n.Options
	}
	return reply, nil
}

// usedSubnets lists what a new network must not overlap, because its containers may reach its whole subnet.
func (s *Protocol) usedSubnets() ([]links.Range, error) {
	used := append(s.Taken(), links.Range{Name: "default network", Prefix: netip.MustParsePrefix("10.88.0.0/16")})
	routes, err := links.New().Destinations()
	for _, p := range routes {
		used = append(used, links.Range{Name: "host's route", Prefix: p})
	}
	return used, err
}

// completeSubnets checks the user's subnets, and adds the missing ones.
func (p *podmanNetwork) completeSubnets(used []links.Range) error {
	user := func(subnet netip.Prefix) int {
		return slices.IndexFunc(used, func(r links.Range) bool { return r.Prefix.Overlaps(subnet) })
	}
	given := map[bool]bool{} // by Is6
	for _, s := range p.Subnets {
		if i := user(s.Subnet); i >= 0 {
			return fmt.Errorf("subnet %s overlaps the %s (%s): choose another with --subnet", s.Subnet, used[i].Name, used[i].Prefix)
		}
		if given[s.Subnet.Addr().Is6()] {
			return errors.New("a network has at most one --subnet of each family")
		}
		given[s.Subnet.Addr().Is6()] = true
	}
	// The choice depends on the ID, so that it rarely meets a network from another directory.
	id := sha256.Sum256([]byte(p.ID))
	p.IPv6 = p.IPv6 || given[true]
	if p.IPv6 && !given[true] {
		local := netip.AddrFrom16([16]byte{0xfd, id[0], id[1], id[2], id[3], id[4]}) // RFC 4193
		p.Subnets = append(p.Subnets, podmanSubnet{Subnet: netip.PrefixFrom(local, 64)})
	}
	if given[false] {
		return nil
	}
	for i := range 256 {
		if subnet := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 89, id[0] + byte(i)}), 24); user(subnet) < 0 {
			p.Subnets = slices.Insert(p.Subnets, 0, podmanSubnet{Subnet: subnet})
			return nil
		}
	}
	return errors.New("podman's range 10.89.0.0/16 has no free subnet: choose one with --subnet")
}
