package allowlist

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"mknet/spec/policy"
)

// This file finds entries that open nothing, or more than they name.

var (
	ownAddresses = prefixes("127.0.0.0/8", "0.0.0.0/8", "::/127")
	notForwarded = prefixes("224.0.0.0/4", "255.255.255.255/32", "ff00::/8", "fe80::/10")
	// webPorts are those at which one address usually serves many sites.
	webPorts = []uint16{80, httpsPort, 8080, 8443}
)

func prefixes(texts ...string) (all []netip.Prefix) {
	for _, text := range texts {
		all = append(all, netip.MustParsePrefix(text))
	}
	return all
}

func (e entry) isWithin(networks []netip.Prefix) bool {
	return slices.ContainsFunc(networks, func(p netip.Prefix) bool {
		return p.Bits() <= e.peer.CIDR.Bits() && p.Contains(e.peer.CIDR.Addr())
	})
}

// isLoopbackName follows RFC 6761 section 6.3.
func (e entry) isLoopbackName() bool { return strings.HasSuffix("."+e.peer.Domain, ".localhost") }

func (e entry) isHostPort(s service) bool {
	return e.isHost() && !e.defaultPort && (s.protocol == policy.TCP || s.protocol.IsChecked())
}

// whyIdle returns an error if a rule for the service would match no packet.
func (e entry) whyIdle(s service) error {
	switch {
	case e.isHostPort(s):
		return fmt.Errorf("opens nothing here: only a job or a network of containers reaches the host's localhost, with --allow localhost:%d or -o allow=localhost:%[1]d", s.ports.From)
	case e.isLoopbackName(), e.isWithin(ownAddresses):
		return errors.New("opens nothing, because a workload has a localhost of its own: for a TCP server of this host, write localhost:PORT")
	case e.isWithin(notForwarded):
		return errors.New("opens nothing, because mknet forwards no multicast, broadcast or link-local packets: remove it")
	}
	return nil
}

// otherSites returns one warning for all rules that open sites which they do not name, or "".
func otherSites(rules []policy.GroupEgress) string {
	first := ""
	names := map[string]bool{}
	for _, rule := range rules {
		name := rule.To[0].Domain
		if name == "*" {
			return "the entry * opens every site"
		}
		if name != "" && sharesAddress(rule) {
			names[name] = true
			first = cmp.Or(first, name+":"+portsText(rule))
		}
	}
	switch len(names) {
	case 0:
		return ""
	case 1:
		return first + " also opens other sites at the same address"
	}
	return fmt.Sprintf("%s and %d more also open other sites at the same addresses", first, len(names)-1)
}

func sharesAddress(rule policy.GroupEgress) bool {
	return slices.ContainsFunc(rule.Ports, func(p policy.PortRange) bool {
		if rule.Protocol == policy.UDP { // QUIC
			return p.From <= httpsPort && httpsPort <= p.To
		}
		return rule.Protocol == policy.TCP && (p.From < p.To || slices.Contains(webPorts, p.From))
	})
}

func portsText(rule policy.GroupEgress) string {
	ports := rule.Ports[0]
	text := fmt.Sprint(ports.From)
	if ports.From < ports.To {
		text += fmt.Sprint("-", ports.To)
	}
	if !(Grant{rule.To[0], rule.Protocol, rule.Ports[:1]}).isImplied() {
		text += "/" + rule.Protocol.String()
	}
	return text
}
