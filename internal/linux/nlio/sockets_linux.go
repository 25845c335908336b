package nlio

import (
	"encoding/binary"
	"net/netip"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Socket is the local end of an IP socket.
type Socket struct {
	Address netip.Addr // never a mapped one
	Port    uint16
	Device  uint32 // index of the link that it is bound to, or 0
}

// ListSockets returns sockets of the calling thread's namespace. states has a bit for each TCP state.
func ListSockets(family, protocol byte, states uint32) (sockets []Socket, _ error) {
	query := [56]byte{family, protocol} // struct inet_diag_req_v2, see sock_diag(7)
	binary.NativeEndian.PutUint32(query[4:], states)
	req := nl.NewNetlinkRequest(nl.SOCK_DIAG_BY_FAMILY, unix.NLM_F_DUMP)
	req.AddRawData(query[:])
	replies, err := Sockets.Execute(req, nl.SOCK_DIAG_BY_FAMILY)
	if err != nil {
		return nil, err
	}
	for _, reply := range replies { // struct inet_diag_msg
		address := netip.AddrFrom16([16]byte(reply[8:])).Unmap()
		if family == unix.AF_INET {
			address = netip.AddrFrom4([4]byte(reply[8:]))
		}
		sockets = append(sockets, Socket{
			Address: address,
			Port:    binary.BigEndian.Uint16(reply[4:]),
			Device:  binary.NativeEndian.Uint32(reply[40:]),
		})
	}
	return sockets, nil
}
