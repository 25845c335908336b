package loopback

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// Port joins a port of the host and a port of the namespace's loopback.
type Port struct {
	Host, Inside uint16
	Published    bool       // the server is inside; otherwise it is on the host's loopback
	Address      netip.Addr // where the host listens for a published port; zero means its loopback
	// InsideAddress replaces the namespace's loopback, for a child kernel behind the namespace.
	InsideAddress netip.Addr
}

// maxRange is low, because each port takes a socket for each family.
const maxRange = 256

// ParsePublished reads [ADDRESS:][HOSTPORT:]PORT. Both ports may be ranges.
func ParsePublished(text string) (ports []Port, err error) {
	text, protocol, named := strings.Cut(strings.ToLower(strings.TrimSpace(text)), "/")
	if named && protocol != "tcp" {
		return nil, errors.New("only TCP ports can be published, such as 3000 or 8080:3000")
	}
	address, text, err := cutAddress(text)
	if err != nil {
		return nil, err
	}
	outer, inner, both := strings.Cut(text, ":")
	if !both {
		inner = outer
	}
	host, count := parseRange(outer)
	inside, insideCount := parseRange(inner)
	switch {
	case count <= 0 || insideCount <= 0:
		return nil, errors.New("write PORT, HOSTPORT:PORT or ADDRESS:HOSTPORT:PORT, with ports from 1 to 65535")
	case count != insideCount:
		return nil, errors.New("both ranges must have the same length")
	case count > maxRange:
		return nil, fmt.Errorf("a range can have at most %d ports", maxRange)
	}
	for i := range count {
		ports = append(ports, Port{Host: uint16(host + i), Inside: uint16(inside + i), Published: true, Address: address})
	}
	return ports, nil
}

// FormatPublished is the inverse of ParsePublished.
func FormatPublished(p Port) string {
	switch {
	case p.Address.IsValid():
		return fmt.Sprint(netip.AddrPortFrom(p.Address, p.Host), ":", p.Inside)
	case p.Host != p.Inside:
		return fmt.Sprint(p.Host, ":", p.Inside)
	}
	return fmt.Sprint(p.Inside)
}

func cutAddress(text string) (_ netip.Addr, rest string, _ error) {
	first, rest, found := strings.Cut(text, ":")
	switch {
	case found && first == "localhost":
		return netip.Addr{}, rest, nil
	case strings.HasPrefix(text, "["):
		first, rest, _ = strings.Cut(text[1:], "]:")
	case !found || !strings.Contains(first, "."):
		return netip.Addr{}, text, nil
	}
	address, err := netip.ParseAddr(first)
	if err != nil {
		return address, "", fmt.Errorf("%q is not an IP address", first)
	}
	return address.Unmap(), rest, nil
}

// parseRange returns no positive count for a wrong text.
func parseRange(text string) (first, count int) {
	low, high, isRange := strings.Cut(text, "-")
	if !isRange {
		high = low
	}
	from, errFrom := strconv.ParseUint(low, 10, 16)
	to, errTo := strconv.ParseUint(high, 10, 16)
	if errFrom != nil || errTo != nil || from == 0 {
		return 0, 0
	}
	return int(from), int(to) - int(from) + 1
}

// Check refuses a port that leads back to the host, where a connection could run in a circle.
func Check(ports []Port) error {
	for _, p := range ports {
		leadsBack := func(other Port) bool { return !other.Published && other.Inside == p.Inside }
		if p.Published && slices.ContainsFunc(ports, leadsBack) {
			return fmt.Errorf("port %d cannot be published, because localhost:%[1]d is allowed and leads to the host", p.Inside)
		}
	}
	return nil
}
