package allowlist

import (
	"fmt"
	"slices"
	"strings"

	"mknet/spec/policy"
)

// Entries is the inverse of Parse. Each entry of the sorted result has one range of ports.
func (l List) Entries() (entries []string) {
	for _, g := range Grants(l.Rules...) {
		if g.Peer.Domain != "*" && morePorts.MatchString(g.Peer.Domain) { // the name 80-90 must not become ports
			g.Peer.Domain += "."
		}
		for _, ports := range g.Ports {
			text := Grant{g.Peer, g.Protocol, []policy.PortRange{ports}}.String()
			if !strings.ContainsAny(text, ".:/") { // a bare word may be prose, and a bare * a bullet
				text += fmt.Sprint(":", httpsPort)
			}
			if g.Peer.Private {
				text += "/private"
			}
			entries = append(entries, text)
		}
	}
	for _, port := range l.HostPorts {
		entries = append(entries, fmt.Sprint("localhost:", port))
	}
	slices.Sort(entries)
	return slices.Compact(entries)
}
