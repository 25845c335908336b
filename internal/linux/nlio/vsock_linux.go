package nlio

import (
	"encoding/binary"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// VsockListener is a listening socket of AF_VSOCK.
type VsockListener struct{ CID, Port, Inode uint32 }

// ListVsockListeners returns those of the calling thread's namespace. It needs CONFIG_VSOCKETS_DIAG.
func ListVsockListeners() (listeners []VsockListener, _ error) {
	const tcpListen = 10             // vsock uses the states of TCP
	query := [24]byte{unix.AF_VSOCK} // struct vsock_diag_req, in linux/vm_sockets_diag.h
	binary.NativeEndian.PutUint32(query[4:], 1<<tcpListen)
	req := nl.NewNetlinkRequest(nl.SOCK_DIAG_BY_FAMILY, unix.NLM_F_DUMP)
	req.AddRawData(query[:])
	replies, err := Sockets.Execute(req, nl.SOCK_DIAG_BY_FAMILY)
	if err != nil {
		return nil, err
	}
	for _, reply := range replies { // struct vsock_diag_msg
		listeners = append(listeners, VsockListener{
			CID:   binary.NativeEndian.Uint32(reply[4:]),
			Port:  binary.NativeEndian.Uint32(reply[8:]),
			Inode: binary.NativeEndian.Uint32(reply[20:]),
		})
	}
	return listeners, nil
}
