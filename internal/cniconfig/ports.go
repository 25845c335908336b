package cniconfig

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"strings"
)

// PortMapping is an item of the capability portMappings (CNI CONVENTIONS).
type PortMapping struct {
	HostPort      uint16
	ContainerPort uint16
	Protocol      string     // empty: tcp
	HostIP        netip.Addr // zero: all addresses
}

func (p *parser) readPortMappings(raw json.RawMessage) error {
	if json.Unmarshal(raw, &p.Runtime.PortMappings) != nil {
		return errors.New("must be a list of objects with hostPort and containerPort, and perhaps protocol and hostIP")
	}
	for i, m := range p.Runtime.PortMappings {
		if m.HostPort == 0 || m.ContainerPort == 0 {
			return fmt.Errorf(`item %d lacks hostPort or containerPort; for any free port, put "0:PORT" into list.published`, i)
		}
	}
	return nil
}

// Published returns the mappings for api.CreateRequest. As with portmap, a mapping without hostIP is open at all of the
// host's addresses, in each family that the endpoint has.
func (r Runtime) Published(dualStack bool) (ports []string) {
	for _, m := range r.PortMappings {
		addresses := []netip.Addr{cmp.Or(m.HostIP, netip.IPv4Unspecified())}
		if dualStack && !m.HostIP.IsValid() {
			addresses = append(addresses, netip.IPv6Unspecified())
		}
		protocol := strings.ToLower(cmp.Or(m.Protocol, "tcp"))
		for _, a := range addresses {
			if a := a.Unmap(); a.Is4() || dualStack {
				ports = append(ports, fmt.Sprintf("%s:%d/%s", netip.AddrPortFrom(a, m.HostPort), m.ContainerPort, protocol))
			}
		}
	}
	return ports
}
