package allowlist

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"mknet/spec/policy"
)

// Grant is the part of an egress rule for one peer.
type Grant struct {
	Peer     policy.Peer // zero: every peer
	Protocol policy.Protocol
	Ports    []policy.PortRange // never empty
}

var allPorts = []policy.PortRange{{From: 1, To: math.MaxUint16}}

// Grants splits rules by their peers.
func Grants(rules ...policy.GroupEgress) (grants []Grant) {
	for _, rule := range rules {
		ports := rule.Ports
		if len(ports) == 0 {
			ports = allPorts
		}
		if len(rule.To) == 0 {
			grants = append(grants, Grant{Protocol: rule.Protocol, Ports: ports})
		}
		for _, peer := range rule.To {
			grants = append(grants, Grant{Peer: peer, Protocol: rule.Protocol, Ports: ports})
		}
	}
	return grants
}

func (g Grant) rule() policy.GroupEgress {
	rule := policy.GroupEgress{Protocol: g.Protocol}
	if g.Peer != (policy.Peer{}) {
		rule.To = []policy.Peer{g.Peer}
	}
	if g.hasPorts() {
		rule.Ports = g.Ports
	}
	return rule
}

func (g Grant) peerText() string {
	text := cmp.Or(g.Peer.Domain, "every address")
	if network := g.Peer.CIDR; network.IsValid() {
		text = network.String()
		if network.IsSingleIP() {
			text = network.Addr().String()
		}
		if network.Addr().Is6() {
			text = "[" + text + "]"
		}
	}
	return text
}

// String returns the grant as a list would spell it, for messages.
func (g Grant) String() string { return g.spell(g.isImplied()) }

// spell leaves out the protocol if it is implied.
func (g Grant) spell(implied bool) string {
	text := g.peerText()
	var ports []string
	for _, r := range g.Ports {
		ports = append(ports, strings.TrimSuffix(fmt.Sprint(r.From, "-", r.To), fmt.Sprint("-", r.From)))
	}
	switch list := strings.Join(ports, ","); {
	case !g.hasPorts():
		return text + "/" + g.Protocol.String()
	case g.Protocol == policy.TLS && list == fmt.Sprint(httpsPort):
		return text
	case implied:
		return text + ":" + list
	default:
		return text + ":" + list + "/" + g.Protocol.String()
	}
}

func (g Grant) hasPorts() bool {
	return g.transport() == policy.TCP || g.Protocol == policy.UDP || !slices.Equal(g.Ports, allPorts)
}

// transport is the same for tls, http and tcp, because each of them keeps a site open.
func (g Grant) transport() policy.Protocol {
	if g.Protocol.IsChecked() {
		return policy.TCP
	}
	return g.Protocol
}

// site leaves out `private` and `address`, which only say how a name resolves.
func (g Grant) site() policy.Peer { return policy.Peer{Domain: g.Peer.Domain, CIDR: g.Peer.CIDR} }

func (g Grant) isNamed() bool { return g.Peer.Domain != "" || g.Peer.CIDR.IsValid() }

// includesPeer reports whether the peer of other is that of g, or a part of it.
func (g Grant) includesPeer(other Grant) bool {
	wide, narrow := g.Peer, other.Peer
	if narrow.CIDR.IsValid() && wide.CIDR.IsValid() {
		return wide.CIDR.Bits() <= narrow.CIDR.Bits() && wide.CIDR.Overlaps(narrow.CIDR)
	}
	if suffix, isWildcard := strings.CutPrefix(wide.Domain, "*"); isWildcard {
		return narrow.Domain != "" && strings.HasSuffix(narrow.Domain, suffix)
	}
	return wide == policy.Peer{} || wide.CIDR.Bits() == 0 || (g.isNamed() && g.site() == other.site())
}

func (g Grant) sharesPorts(other Grant) bool {
	if g.Protocol == policy.AnyProtocol || other.Protocol == policy.AnyProtocol {
		return true
	}
	return g.transport() == other.transport() && !slices.Equal(subtractPorts(g.Ports, other.Ports), g.Ports)
}

// Opens reports whether g allows the whole peer of other, on at least one of its ports.
func (g Grant) Opens(other Grant) bool { return g.includesPeer(other) && g.sharesPorts(other) }

func subtractPorts(ports, gone []policy.PortRange) []policy.PortRange {
	for _, cut := range gone {
		var rest []policy.PortRange
		for _, r := range ports {
			if r.From < cut.From {
				rest = append(rest, policy.PortRange{From: r.From, To: min(r.To, cut.From-1)})
			}
			if r.To > cut.To {
				rest = append(rest, policy.PortRange{From: max(r.From, cut.To+1), To: r.To})
			}
		}
		ports = rest
	}
	return ports
}
