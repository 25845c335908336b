package netns

import (
	"fmt"
	"os"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/spec/fdpass"
)

// openSockets runs inside the namespace. The sockets stay there, so their users need no Do,
// which costs more than most requests.
func (n *Namespace) openSockets() error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open a socket: %w", err)
	}
	n.inet = os.NewFile(uintptr(fd), "socket")
	if n.id.Cookie, err = cookieOf(fd); err != nil {
		return err
	}
	if n.route, err = NewHandle(); err != nil {
		return err
	}
	raw, err := nl.Subscribe(unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("open a netlink socket: %w", err)
	}
	n.raw = &nl.SocketHandle{Socket: raw}
	return raw.SetReceiveTimeout(&nl.SocketTimeoutTv)
}

func (n *Namespace) closeSockets() {
	if n.route != nil {
		n.route.Close()
		n.route = nil // a closed handle would use the host's namespace
	}
	if n.raw != nil {
		n.raw.Close()
	}
	n.inet.Close()
}

// Execute sends a request of rtnetlink inside the namespace.
func (n *Namespace) Execute(req *nl.NetlinkRequest, replyType uint16) ([][]byte, error) {
	req.Sockets = map[int]*nl.SocketHandle{unix.NETLINK_ROUTE: n.raw}
	return req.Execute(unix.NETLINK_ROUTE, replyType)
}

// InetSocket calls f with an IPv4 socket of the namespace, for the ioctls of netdevice(7).
func (n *Namespace) InetSocket(f func(fd int) error) error { return fdpass.Control(n.inet, f) }
