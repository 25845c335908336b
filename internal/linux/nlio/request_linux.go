// Package nlio is the one place where mknetd opens netlink sockets and reads attributes. It
// serves what the libraries for links, nf_tables and conntrack lack: requests for one object
// instead of a list, dumps that keep nothing in memory, and the kernel's reports.
package nlio

import (
	"fmt"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Conn sends requests to the kernel. They wait for each other. Unlike those of
// mdlayher/netlink, they refuse a reply that a pod has forged in its own namespace.
type Conn struct {
	protocol int
	sockets  map[int]*nl.SocketHandle
}

// These open a socket for each request, in the calling thread's namespace.
var (
	Route     = &Conn{protocol: unix.NETLINK_ROUTE}
	Netfilter = &Conn{protocol: unix.NETLINK_NETFILTER}
	Sockets   = &Conn{protocol: unix.NETLINK_SOCK_DIAG}
)

// Open returns a Conn with a lasting socket in the calling thread's namespace. Close it.
func (c *Conn) Open() (*Conn, error) {
	socket, err := nl.Subscribe(c.protocol)
	if err != nil {
		return nil, fmt.Errorf("open a netlink socket: %w", err)
	}
	_ = socket.SetReceiveTimeout(&nl.SocketTimeoutTv) // it only stores the value
	return &Conn{c.protocol, map[int]*nl.SocketHandle{c.protocol: {Socket: socket}}}, nil
}

// Close closes the socket. Later requests fail.
func (c *Conn) Close() {
	for _, s := range c.sockets {
		s.Close()
	}
}

// Execute sends a request and returns the replies of one type; 0: of all types.
func (c *Conn) Execute(req *nl.NetlinkRequest, replyType uint16) ([][]byte, error) {
	req.Sockets = c.sockets
	return req.Execute(c.protocol, replyType)
}

// Each sends a NetfilterRequest, and calls f with the attributes of each reply as it arrives.
func (c *Conn) Each(req *nl.NetlinkRequest, f func(Attrs)) error {
	return c.EachReply(req, func(reply []byte) { f(Behind(reply, nl.SizeofNfgenmsg)) })
}

// EachReply sends a request, and calls f with each reply as it arrives.
func (c *Conn) EachReply(req *nl.NetlinkRequest, f func(reply []byte)) error {
	req.Sockets = c.sockets
	return req.ExecuteIter(c.protocol, 0, func(reply []byte) bool {
		f(reply)
		return true
	})
}

// NetfilterRequest returns a message about IPv4 for a subsystem of netfilter.
func NetfilterRequest(subsystem, kind, flags int, attributes ...*nl.RtAttr) *nl.NetlinkRequest {
	return NetfilterRequestIn(unix.AF_INET, subsystem, kind, flags, attributes...)
}

// NetfilterRequestIn is like NetfilterRequest, for any address family.
func NetfilterRequestIn(family uint8, subsystem, kind, flags int, attributes ...*nl.RtAttr) *nl.NetlinkRequest {
	req := nl.NewNetlinkRequest(subsystem<<8|kind, flags)
	// With version 0, a flush of conntrack ignores the family (kernel commit e7600865db32).
	req.AddData(&nl.Nfgenmsg{NfgenFamily: family, Version: 1})
	for _, a := range attributes {
		req.AddData(a)
	}
	return req
}

// Text returns an attribute with a string.
func Text(kind int, s string) *nl.RtAttr { return nl.NewRtAttr(kind, nl.ZeroTerminated(s)) }
