package firewall

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/nlio"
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
	for family, addressBytes := range map[byte]int{unix.AF_INET: 4, unix.AF_INET6: 16} {
		if f == endpoint.IPv6 && family == unix.AF_INET {
			continue
		}
		query := [56]byte{family, protocol} // struct inet_diag_req_v2, see sock_diag(7)
		binary.NativeEndian.PutUint32(query[4:], states)
		req := nl.NewNetlinkRequest(nl.SOCK_DIAG_BY_FAMILY, unix.NLM_F_DUMP)
		req.AddRawData(query[:])
		sockets, err := nlio.Sockets.Execute(req, nl.SOCK_DIAG_BY_FAMILY)
		if err != nil {
			return nil, err
		}
		for _, s := range sockets { // struct inet_diag_msg
			port, device := binary.BigEndian.Uint16(s[4:]), binary.NativeEndian.Uint32(s[40:])
			local, _ := netip.AddrFromSlice(s[8 : 8+addressBytes])
			switch local = local.Unmap(); {
			case local.IsUnspecified() && (device != 0 || int(port) >= natPorts.first),
				endpoint.FamilyOf(local) == f && !local.IsUnspecified() && !local.IsLoopback():
				numbers = append(numbers, port)
			}
		}
	}
	slices.Sort(numbers)
	return slices.Compact(numbers), nil
}
