package doctor

// mknetd's records and its lock file have the process IDs of its own PID namespace. In another namespace, such as an
// operator's container, these IDs name other processes. So doctor neither looks them up nor advises to kill them.

import (
	"net"
	"os"
	"strconv"
	"strings"
	"sync"

	"github.com/prometheus/procfs"

	"mknet/internal/linux/unixfd"
	"mknet/spec/client"
)

// vantage knows whether this program runs outside of mknetd's PID namespace.
type vantage struct {
	once      sync.Once
	isOutside bool
}

// isOutside reports whether mknetd's process IDs are not ours. It asks only once.
func (n *Input) isOutside(c *client.Client) bool {
	if c == nil { // the key socket is wrong
		return false
	}
	n.vantage.once.Do(func() { n.vantage.isOutside = hasOtherPIDs(strings.TrimPrefix(c.Addr(), "unix://")) })
	return n.vantage.isOutside
}

// hasOtherPIDs reports whether the server of a socket has another PID namespace than this process and its /proc. It
// asks the kernel, so the server may hang. A server that does not run has no process IDs.
func hasOtherPIDs(socket string) bool {
	conn, err := net.DialTimeout("unix", socket, replyWait)
	if err != nil {
		return false
	}
	defer conn.Close()
	peer, err := unixfd.Peer(conn.(*net.UnixConn))
	if err != nil {
		return false
	}
	self, _ := os.Readlink("/proc/self") // missing in the /proc of a namespace below ours
	if peer.Pid == 0 || self != strconv.Itoa(os.Getpid()) {
		return true
	}
	server, err := procfs.NewProc(int(peer.Pid))
	if err != nil { // hidepid
		return false
	}
	status, err := server.NewStatus()
	return err == nil && len(status.NSpids) > 1 // it has one ID for our namespace, and one for each below
}
