package allowlist

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/idna"

	"mknet/internal/text/lazyre"
	"mknet/spec/policy"
)

// maxHostBytes is room for the longest name in any script. ToASCII takes quadratic time.
const maxHostBytes = 1024

// entry is [!][.]HOST[:PORTS][/PROTOCOL][/private].
type entry struct {
	peer        policy.Peer
	services    []service
	denies      bool
	defaultPort bool
	absolute    bool // the name ends with a dot
	andBelow    bool // the name begins with a dot, so it stands for its wildcard too
	warning     string
	doubt       error // see item
}

type service struct {
	protocol policy.Protocol
	ports    policy.PortRange
	implied  bool // the entry names no protocol; see withChecks
}

func (s service) rule(to policy.Peer) policy.GroupEgress {
	rule := policy.GroupEgress{To: []policy.Peer{to}, Protocol: s.protocol}
	if s.protocol != policy.ICMP {
		rule.Ports = []policy.PortRange{s.ports}
	}
	return rule
}

var protocols = map[string]policy.Protocol{
	"tls": policy.TLS, "http": policy.HTTP, "tcp": policy.TCP, "udp": policy.UDP, "icmp": policy.ICMP,
}

// hostPart matches an address in brackets, a bare IPv6 address, or any other host; each with a prefix length.
var hostPart = lazyre.New(`^(\[[^\]]*\]|[[:xdigit:]]*:[[:xdigit:]]*:[[:xdigit:]:.]*|[^:/]*)(/\d+)?`)

// parseEntry reads a word, and the further ports that have followed it.
func parseEntry(word string, more []string) (e entry, err error) {
	word, e.denies = strings.CutPrefix(word, DenialMark)
	beginsWithDot := strings.HasPrefix(word, ".")
	word, e.warning, err = fromURL(word)
	if err != nil {
		return e, err
	}
	host := hostPart().FindString(word)
	if host == "" || morePorts.MatchString(word) && !strings.Contains(host, "-") { // "10-1" is a valid name
		return e, errors.New("a port needs a name before it, as in example.org:80,443")
	}
	if len(host) > maxHostBytes {
		return e, errors.New("a name has at most 253 characters")
	}
	e.doubt = doubtOfSymbols(host)
	e.absolute = strings.HasSuffix(host, ".")
	e.andBelow = beginsWithDot && len(host) > 1 && host[0] == '.' && !likeAddress.MatchString(host)
	if e.andBelow {
		e.peer, err = parsePeer("*" + host)
	} else {
		e.peer, err = parsePeer(host)
	}
	if err != nil {
		return e, err
	}
	first, hasPort := strings.CutPrefix(word[len(host):], ":")
	if e.defaultPort = !hasPort; e.defaultPort {
		if len(more) > 0 || first != "" && first[0] != '/' {
			return e, errors.New("a colon must stand before the ports, as in example.org:80,443")
		}
		first = strconv.Itoa(httpsPort) + first
	}
	return e, e.readServices(append([]string{first}, more...))
}

// readServices goes from right to left, because a protocol also holds for the ports before it.
func (e *entry) readServices(words []string) error {
	var protocol policy.Protocol
	for _, word := range slices.Backward(words) {
		parts := strings.Split(strings.TrimRight(strings.ToLower(strings.TrimPrefix(word, ":")), "/"), "/")
		if i := slices.Index(parts, "private"); i > 0 {
			parts, e.peer.Private = slices.Delete(parts, i, i+1), true
		}
		if len(parts) > 1 {
			if protocol = protocols[parts[1]]; protocol == 0 || len(parts) > 2 {
				return errors.New("only tls, http, tcp, udp, icmp or private may follow '/'; a rule cannot name a path")
			}
		}
		ports, err := parsePorts(parts[0])
		switch {
		case err != nil:
			return err
		case protocol == policy.ICMP && !e.defaultPort:
			return errors.New("icmp has no ports")
		case protocol.IsChecked() && e.peer.Domain == "":
			return fmt.Errorf("%s checks a server name, so an address needs tcp", protocol)
		case protocol == policy.HTTP && ports != httpPorts:
			return errors.New("mknet checks http only on port 80, as in example.org:80")
		}
		e.services = append(e.services, service{cmp.Or(protocol, usualProtocol(e.peer, ports)), ports, protocol == 0})
	}
	slices.Reverse(e.services)
	return nil
}

func usualProtocol(peer policy.Peer, ports policy.PortRange) policy.Protocol {
	if peer.Domain != "" && ports == (policy.PortRange{From: httpsPort, To: httpsPort}) {
		return policy.TLS
	}
	return policy.TCP
}

func parsePorts(text string) (policy.PortRange, error) {
	if text == "*" {
		text = "1-65535"
	}
	first, last, isRange := strings.Cut(text, "-")
	if !isRange {
		last = first
	}
	from, err := strconv.ParseUint(first, 10, 16)
	to, errTo := strconv.ParseUint(last, 10, 16)
	if err != nil || errTo != nil || from == 0 || from > to {
		return policy.PortRange{}, errors.New("the port must be from 1 to 65535, or a range such as 8000-8099")
	}
	return policy.PortRange{From: uint16(from), To: uint16(to)}, nil
}

var (
	// likeAddress matches what its writer has meant as an address.
	likeAddress = lazyre.New(`^[\d.]+(/\d+)?$|[:\[]`)
	// toASCII maps a name as browsers do. ParseDomain judges the result, with its '*' and '_'.
	toASCII = idna.New(idna.MapForLookup(), idna.StrictDomainName(false), idna.CheckHyphens(false), idna.BidiRule())
)

func parsePeer(host string) (peer policy.Peer, err error) {
	if likeAddress.MatchString(host) {
		peer.CIDR, err = parsePrefix(strings.NewReplacer("[", "", "]", "").Replace(host))
		return peer, err
	}
	if strings.ContainsFunc(host, func(c rune) bool { return c > '~' }) {
		name := strings.TrimPrefix(host, "*.")
		ascii, err := toASCII.ToASCII(name)
		if err != nil || strings.Contains(ascii, "*") || name != strings.ToValidUTF8(name, "") {
			return peer, errors.New("is no valid international name")
		}
		host = host[:len(host)-len(name)] + ascii
	}
	peer.Domain, err = policy.ParseDomain(host)
	return peer, err
}

func parsePrefix(text string) (netip.Prefix, error) {
	if a, err := netip.ParseAddr(text); err == nil && a.Zone() == "" {
		return netip.PrefixFrom(a.Unmap(), a.Unmap().BitLen()), nil
	}
	p, err := netip.ParsePrefix(text)
	if err != nil || p.Addr().Is4In6() {
		return p, errors.New("want an address or a network, such as 192.0.2.1:80, 192.0.2.0/24 or [2001:db8::1]:80")
	}
	if p != p.Masked() {
		return p, fmt.Errorf("write %s for the network, or %s for one address", p.Masked(), p.Addr())
	}
	return p, nil
}

func (e entry) isLoneLabel() bool {
	name := e.peer.Domain
	return name != "" && name != "*" && !strings.Contains(name, ".") && !e.isHost()
}

func (e entry) isHost() bool { return slices.Contains(hostPeers, Grant{Peer: e.peer}.site()) }

// Entry returns the shortest entry for one name or address. It is empty if the short form cannot say that.
func Entry(peer policy.Peer, protocol policy.Protocol, port uint16) string {
	text, ports := peer.Domain, policy.PortRange{From: port, To: port}
	if a := peer.CIDR.Addr(); a.Is6() {
		text = "[" + a.String() + "]"
	} else if a.Is4() {
		text = a.String()
	}
	if protocol != policy.ICMP && (port != httpsPort || protocol != policy.TLS) {
		text += fmt.Sprint(":", port)
	}
	if !(Grant{peer, protocol, []policy.PortRange{ports}}).isImplied() {
		text += "/" + protocol.String()
	}
	if peer.Private {
		text += "/private"
	}
	// A sandbox chooses the name, so it must not become a wildcard, a flag, or several entries.
	if l, err := Parse(Options{}, text); err != nil || len(l.Rules) != 1 || l.Rules[0].To[0] != peer || strings.ContainsAny(text[:1], "*-") {
		return ""
	}
	return text
}
