package published

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"mknet/internal/linux/loopback"
)

// Most is the number of ports that a child may have. It is low, because each takes a socket of mknetd.
const Most = 256

// localhost is the default address, so that other machines reach only the ports that are meant for them.
const localhost = "127.0.0.1"

// ParseFlags reads values of -p for a child: [ADDRESS:][HOSTPORT:]PORT[/udp]. It removes duplicates.
// The HOSTPORT 0 asks for any free port.
func ParseFlags(words []string) (ports []Port, _ error) {
	for _, word := range words {
		more, err := parseFlag(word)
		if err != nil {
			return nil, fmt.Errorf("published port %.80q: %w", word, err)
		}
		ports = append(ports, Without(more, ports)...)
		if len(ports) > Most {
			return nil, fmt.Errorf("published: a child can have at most %d ports", Most)
		}
	}
	return ports, nil
}

// anyPort matches [ADDRESS:]0:PORT.
var anyPort = regexp.MustCompile(`^(.*:)?0:([\d-]+)$`)

func parseFlag(word string) (ports []Port, _ error) {
	text, protocol, named := strings.Cut(strings.ToLower(strings.TrimSpace(word)), "/")
	if !named {
		protocol = "tcp"
	}
	if protocol != "tcp" && protocol != "udp" {
		return nil, errors.New("the protocol must be tcp or udp")
	}
	if rest, isLocal := strings.CutPrefix(text, "localhost:"); isLocal {
		text = localhost + ":" + rest
	}
	isFree := anyPort.MatchString(text)
	pairs, err := loopback.ParsePublished(anyPort.ReplaceAllString(text, "${1}$2:$2"))
	for _, pair := range pairs {
		if pair.Address.IsMulticast() || pair.Address.Zone() != "" {
			return nil, errors.New("the address must be a unicast address of the host, without a zone")
		}
		p := Port{HostPort: pair.Host, ContainerPort: pair.Inside, Protocol: protocol, HostIP: localhost}
		if isFree {
			p.HostPort = 0
		}
		if pair.Address.IsValid() {
			p.HostIP = pair.Address.String()
		}
		ports = append(ports, p)
	}
	return ports, err
}

// Reusing gives each request for any free port the host's port that it has got earlier, if there is one.
func Reusing(ports, earlier []Port) []Port {
	ports = slices.Clone(ports)
	for i, p := range ports {
		for _, old := range earlier {
			p.HostPort = old.HostPort
			if ports[i].HostPort == 0 && p == old && !slices.Contains(ports, old) {
				ports[i] = old
			}
		}
	}
	return ports
}

// SharingHostPort returns the ports that have the protocol and the host's port of one of the others.
func SharingHostPort(ports, others []Port) []Port {
	return slices.DeleteFunc(slices.Clone(ports), func(p Port) bool {
		return !slices.ContainsFunc(others, func(o Port) bool { return o.HostPort == p.HostPort && o.Protocol == p.Protocol })
	})
}

// Without returns the ports that are not in gone.
func Without(ports, gone []Port) []Port {
	return slices.DeleteFunc(slices.Clone(ports), func(p Port) bool { return slices.Contains(gone, p) })
}
