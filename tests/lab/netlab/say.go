package netlab

import (
	"fmt"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"mknet/spec/endpoint"
)

var (
	ipv4Text = regexp.MustCompile(`\b(\d+\.\d+\.\d+\.\d+)(?:/(\d+)|(:\d+))?`)
	words6   = strings.NewReplacer("iptables", "ip6tables", "tcp4", "tcp6", "udp4", "udp6", "ip mknet", "ip6 mknet", "ip route", "ip -6 route")
)

// Say translates text that is written for IPv4 into this family: addresses, also with a prefix
// length or a port, and the names of commands and networks. The uplink and the pools of package
// node get their real IPv6 addresses.
func (f Family) Say(text string) string {
	if f.Family != endpoint.IPv6 {
		return text
	}
	return ipv4Text.ReplaceAllStringFunc(words6.Replace(text), func(found string) string {
		parts := ipv4Text.FindStringSubmatch(found)
		a := f.Addr(parts[1])
		switch bits, err := strconv.Atoi(parts[2]); {
		case parts[3] != "":
			return "[" + a.String() + "]" + parts[3]
		case err != nil:
			return a.String()
		case bits == 0:
			return "::/0"
		default:
			return netip.PrefixFrom(a, bits+96).String()
		}
	})
}

// Addr returns this family's counterpart of an IPv4 address.
func (f Family) Addr(ipv4 string) netip.Addr {
	a := netip.MustParseAddr(ipv4)
	if f.Family != endpoint.IPv6 {
		return a
	}
	switch b := a.As4(); {
	case a.IsUnspecified():
		return netip.IPv6Unspecified()
	case a.IsLoopback():
		return netip.IPv6Loopback()
	case a.IsMulticast() || b[0] == 255:
		return netip.IPv6LinkLocalAllNodes()
	case netip.MustParsePrefix(IPv4.Uplink).Contains(a):
		return netip.MustParseAddr(fmt.Sprintf("2001:db8:51::%d", b[3]))
	default:
		return netip.MustParseAddr(fmt.Sprintf("fd00:%d::%02x%02x", b[1], b[2], b[3]))
	}
}

// Run is Namespace.Run (nil: the host), with all words translated by Say.
func (f Family) Run(t testing.TB, ns *Namespace, name string, args ...string) string {
	t.Helper()
	said := make([]string, len(args))
	for i, arg := range args {
		said[i] = f.Say(arg)
	}
	if f.Family == endpoint.IPv6 && name == "ip" && len(args) > 1 && args[0] == "addr" && args[1] == "add" {
		said = append(said, "nodad")
	}
	out, err := ns.Try(f.Say(name), said...)
	Must(t, err)
	return out
}
