package firewall

import (
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/nlio"
	"mknet/spec/endpoint"
)

// mostServed limits the ports of one protocol that Served returns. More would split the ports
// of NAT into short runs, and a host with so many changes them all the time.
const mostServed = 64

// Served returns the ports of the host's services that the lookup in bpf/ports.h does not
// protect: those that NAT could draw, and those of sockets with a device or an address.
func Served(f endpoint.Family) (all []Port, err error) {
	waiting := map[byte]uint32{unix.IPPROTO_TCP: 1 << unix.BPF_TCP_LISTEN, unix.IPPROTO_UDP: 1 << unix.BPF_TCP_CLOSE}
	for protocol, states := range waiting {
		numbers, err := servedPorts(f, protocol, states)
		if err != nil {
			return nil, fmt.Errorf("list the host's sockets (modprobe %s_diag): %w", protocolNames[protocol], err)
		}
		if len(numbers) > mostServed {
			low, _ := slices.BinarySearch(numbers, uint16(natPorts.first))
			numbers = numbers[:min(low, mostServed)]
		}
		for _, n := range numbers {
			all = append(all, Port{protocolNames[protocol], n})
		}
	}
	return all, nil
}

// servedPorts returns sorted ports. IPv6 sockets count in IPv4, because most also take that.
func servedPorts(f endpoint.Family, protocol byte, states uint32) (numbers []uint16, err error) {
	for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
		if f == endpoint.IPv6 && family == unix.AF_INET {
			continue
		}
		sockets, err := nlio.ListSockets(family, protocol, states)
		if err != nil {
			return nil, err
		}
		for _, s := range sockets {
			switch local := s.Address; {
			case local.IsUnspecified() && (s.Device != 0 || int(s.Port) >= natPorts.first),
				endpoint.FamilyOf(local) == f && !local.IsUnspecified() && !local.IsLoopback():
				numbers = append(numbers, s.Port)
			}
		}
	}
	slices.Sort(numbers)
	return slices.Compact(numbers), nil
}
