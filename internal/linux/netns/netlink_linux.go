package netns

import (
	"fmt"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nlio"
)

// NetlinkTimeout limits the wait for an answer on all netlink sockets.
const NetlinkTimeout = 10 * time.Second

// Sockets that package netlink opens itself need the same limit.
func init() { _ = netlink.SetSocketTimeout(NetlinkTimeout) }

// NewHandle returns a netlink handle in the calling thread's namespace. Close it.
func NewHandle() (*netlink.Handle, error) {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("open a netlink socket: %w", err)
	}
	if err := h.SetSocketTimeout(NetlinkTimeout); err != nil {
		h.Close()
		return nil, fmt.Errorf("netlink socket: set a time-out: %w", err)
	}
	return h, nil
}

// Route talks rtnetlink in one namespace. Its requests wait for each other.
type Route struct {
	*netlink.Handle
	*nlio.Conn // for requests that the handle cannot make
}

// SocketPerRequest returns a Route that opens a socket for each request, in the calling thread's
// namespace. That is slower, but requests do not wait for each other.
func SocketPerRequest() *Route { return &Route{&netlink.Handle{}, nlio.Route} }

// OpenRoute opens sockets in the calling thread's namespace. Close them.
func OpenRoute() (*Route, error) {
	h, err := NewHandle()
	if err != nil {
		return nil, err
	}
	c, err := nlio.Route.Open()
	if err != nil {
		h.Close()
		return nil, err
	}
	return &Route{h, c}, nil
}

// Close closes the sockets.
func (r *Route) Close() {
	r.Handle.Close()
	r.Conn.Close()
}
