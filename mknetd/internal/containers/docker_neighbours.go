package containers

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"mknet/spec/privdir"
)

// neighbour is a network of Docker, as its API lists it. None of these fields ever changes.
type neighbour struct {
	ID, Name, Driver                 string
	Internal, EnableIPv4, EnableIPv6 bool
	IPAM                             struct{ Config []neighbourSubnet }
}

type neighbourSubnet struct{ Gateway string }

// hasGateway is false in doubt, as for a macvlan without --gateway: a container needs some default route.
func (n neighbour) hasGateway() bool {
	named := slices.ContainsFunc(n.IPAM.Config, func(s neighbourSubnet) bool { return s.Gateway != "" })
	return !n.Internal && (n.Driver == "bridge" || named)
}

// findNeighbour searches in dockerd's order: by ID, by name, by the beginning of an ID.
func findNeighbour(all []neighbour, key string) (neighbour, bool) {
	for _, matches := range []func(neighbour) bool{
		func(n neighbour) bool { return n.ID == key },
		func(n neighbour) bool { return n.Name == key },
		func(n neighbour) bool { return strings.HasPrefix(n.ID, key) },
	} {
		if i := slices.IndexFunc(all, matches); i >= 0 {
			return all[i], true
		}
	}
	return neighbour{}, false
}

// neighbours returns the networks of a container, and maybe more. It asks dockerd only about unknown ones,
// as at a container's first start. So a starting dockerd, which would not answer, gets no question.
func (s *Server) neighbours(ctx context.Context, m *member, files *dockerFiles) ([]neighbour, error) {
	var own dockerNetwork
	if err := s.load(m.DockerNetwork+dockerNetworkSuffix, &own); err != nil {
		return nil, err
	}
	known := own.Bridges
	complete := !m.connecting
	for name, a := range files.NetworkSettings.Networks {
		var n dockerNetwork
		if a.NetworkID != "" && s.load(a.NetworkID+dockerNetworkSuffix, &n) == nil {
			known = append(known, neighbour{ID: a.NetworkID, Name: name, Driver: "mknet", Internal: n.Internal})
		}
		complete = complete && slices.ContainsFunc(known, func(n neighbour) bool { return n.ID == a.NetworkID })
	}
	if complete {
		return known, nil
	}
	var all []neighbour
	_, _ = askDocker(ctx, "/networks", &all) // the next line also covers the answer of a second dockerd
	if _, ok := findNeighbour(all, m.DockerNetwork); !ok {
		s.log.Warn("dockerd does not list a container's networks: gw_priority may act late", "container", m.Name)
		return known, nil
	}
	for key, a := range files.NetworkSettings.Networks {
		n, ok := findNeighbour(all, cmp.Or(a.NetworkID, key))
		_, isStored := findNeighbour(own.Bridges, n.ID)
		if ok && n.Driver != "mknet" && !isStored {
			return all, s.storeBridges(m.DockerNetwork, all)
		}
	}
	return all, nil
}

func (s *Server) storeBridges(networkID string, all []neighbour) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var n dockerNetwork
	if err := s.load(networkID+dockerNetworkSuffix, &n); err != nil {
		return err
	}
	n.Bridges = slices.DeleteFunc(slices.Clone(all), func(n neighbour) bool { return n.Driver == "mknet" })
	return s.save(networkID+dockerNetworkSuffix, n, privdir.Synced)
}

// learnNetworks fits a joining member to all networks of its container, which dockerd joins in random order.
func (s *Server) learnNetworks(ctx context.Context, m *member, files *dockerFiles) error {
	attachments := files.NetworkSettings.Networks
	keys := slices.Sorted(maps.Keys(attachments))
	if len(keys) == 1 && !m.connecting && !strings.HasPrefix(m.DockerNetwork, keys[0]) { // the usual container
		m.NetworkName = keys[0]
		m.learnAttachment(attachments[keys[0]])
		return nil
	}
	all, err := s.neighbours(ctx, m, files)
	if err != nil {
		return err
	}
	own, _ := findNeighbour(all, m.DockerNetwork) // else followDocker learns the name
	m.NetworkName = own.Name
	foreignLinks := 0
	var bridgePriorities []int
	for _, key := range keys {
		a := attachments[key]
		n, ok := findNeighbour(all, cmp.Or(a.NetworkID, key))
		switch {
		case !ok:
		case n.ID == m.DockerNetwork:
			m.learnAttachment(a)
		case n.Driver == "mknet":
			m.hasOuterNetwork = m.hasOuterNetwork || !n.Internal
		case !n.hasGateway():
			foreignLinks++
		default:
			foreignLinks++
			bridgePriorities = append(bridgePriorities, a.GwPriority)
			m.yieldTo(n)
		}
	}
	if len(bridgePriorities) > 0 && m.GatewayPriority > slices.Max(bridgePriorities) {
		m.ignore("gw_priority", "a network of another driver always has the default route, so give it the driver mknet")
	}
	m.yieldLinkNames(foreignLinks)
	return nil
}

// yieldTo leaves the default routes to a network of another driver. A bridge also publishes the ports.
func (m *member) yieldTo(n neighbour) {
	if n.EnableIPv4 {
		m.Bridge = n.Name
	}
	if n.EnableIPv6 {
		m.Bridge6 = n.Name
	}
	if n.EnableIPv4 && n.Driver == "bridge" {
		m.Ports = nil
	}
}

// yieldLinkNames avoids the names that dockerd gives to the links of other drivers.
func (m *member) yieldLinkNames(foreignLinks int) {
	name := cmp.Or(m.IfName, m.Net.linkPrefix()+"0")
	for i := range foreignLinks {
		if name == fmt.Sprint("eth", i) {
			m.refuse("the link's name "+name, "Docker needs it for a network of another driver, so choose another")
			m.IfName = ""
			m.Net.LinkPrefix = ""
		}
	}
}
