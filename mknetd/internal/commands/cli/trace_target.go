package cli

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"

	"mknet/internal/text/lazyre"
	"mknet/internal/text/quote"
	"mknet/spec/allowlist"
	specapi "mknet/spec/api"
	"mknet/spec/policy"
)

// traceTarget is the end of one packet.
type traceTarget struct {
	host     string // an endpoint, an address or a domain name
	port     uint16
	protocol string // empty: tcp with a port, else icmp
	isLocal  bool   // the host's localhost
}

func (t traceTarget) String() string {
	if t.port == 0 {
		return t.host
	}
	return net.JoinHostPort(t.host, fmt.Sprint(t.port))
}

// likeEndpoint matches names that trace never takes for a domain, such as web and shop/web.
var likeEndpoint = lazyre.New(`^\w[\w-]*((/[\w.-]+){0,2}|(/[\w.-]+)?@[\d.]+)$`)

// standIn takes the place of an endpoint's name for the parser of lists.
const standIn = "endpoint.invalid"

// traceTargets reads TO as an entry of a list. But an endpoint or an address without a port gets
// a ping, as in all releases. proto is the flag --proto.
func traceTargets(to, proto string, isEndpoint func(name string) bool) ([]traceTarget, error) {
	name, _, hasPort := specapi.CutPort(to)
	if !hasPort && !isEndpoint(name) {
		name = strings.TrimSuffix(name, "/icmp")
	}
	address, _ := netip.ParseAddr(name)
	unknownEndpoint := likeEndpoint.MatchString(name) && !strings.EqualFold(name, "localhost")
	oneColon := strings.Count(to, ":") <= 1 && !strings.Contains(to, "://") // else it is IPv6 or a URL
	named := !address.IsValid() && oneColon && (unknownEndpoint || isEndpoint(name))
	if !hasPort && (named || address.IsValid()) && strings.Trim(to, "[]") == name {
		return []traceTarget{{host: name, protocol: proto}}, nil
	}
	entry := to
	if named {
		entry = strings.Replace(to, name, standIn, 1)
	}
	list, err := allowlist.Parse(allowlist.Options{Idle: true}, entry)
	if err != nil {
		return nil, errors.New(strings.Replace(err.Error(), standIn, name, 1))
	}
	if len(list.Rules) == 0 || len(list.Rules) > maxTraces {
		return nil, fmt.Errorf("TO must have 1 to %d targets, such as example.org or web:80", maxTraces)
	}
	var targets []traceTarget
	for _, rule := range list.Rules {
		target, err := targetOf(rule, proto, hasPort)
		if err != nil {
			return nil, err
		}
		if named && target.host == standIn {
			target.host = name
		}
		targets = append(targets, target)
	}
	return targets, nil
}

func targetOf(rule policy.GroupEgress, proto string, hasPort bool) (traceTarget, error) {
	peer := rule.To[0]
	t := traceTarget{host: cmp.Or(peer.Domain, peer.CIDR.Addr().String()), protocol: proto}
	t.isLocal = t.host == "localhost" || t.host == "127.0.0.1" || t.host == "::1"
	var ports policy.PortRange
	if len(rule.Ports) > 0 {
		ports = rule.Ports[0]
	}
	if t.host[0] == '*' || (peer.CIDR.IsValid() && !peer.CIDR.IsSingleIP()) || ports.From != ports.To {
		return t, errors.New("a packet goes to one name and one port, so TO takes no wildcard and no range")
	}
	if t.isLocal && !hasPort {
		return t, errors.New("localhost needs a port, as in localhost:5432")
	}
	flagged, _ := policy.ParseProtocol(proto) // mknetd reports a wrong one
	if hasPort || flagged != policy.ICMP {
		t.port = ports.From
	}
	if rule.Protocol == policy.UDP || rule.Protocol == policy.ICMP {
		if proto != "" && flagged != rule.Protocol {
			return t, fmt.Errorf("TO has the protocol %s, but --proto has %s", rule.Protocol, quote.Line(proto))
		}
		t.protocol = rule.Protocol.String()
	}
	return t, nil
}
