package child

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/netns"
	"mknet/shim/transport"
)

// probeTime limits the search for another child at the agent's address.
const probeTime = 2 * time.Second

// hybridCID is the child's CID behind a Unix socket. No other child sees it, so it is the lowest that a guest may have.
const hybridCID = "3"

// Agent is the address of a child's mk-agent.
type Agent struct {
	address transport.Address // as the host dials it
	listen  string            // as the child listens; empty for the agent's default
	socket  string            // the Unix socket on the host, if there is one
	cid     string
	random  bool // we have chosen the CID
	absent  bool // the child has a NIC, and no agent that the host can reach; all other fields are zero
	// sandboxed is true if socket is in the launcher's sandbox. handle then leads to it, while the launcher runs.
	sandboxed bool
	handle    *os.File
	listens   <-chan struct{} // if it is not nil, no shim may dial until it is closed
	// namespace has the child's private vsock, and lives as long as the supervisor. nil: the host's vsock.
	namespace *netns.Namespace
}

// randomAgent returns an address on vhost_vsock, above the CIDs that people and libvirt choose.
func randomAgent() (Agent, error) {
	const lowest, count = 1 << 20, 1 << 30
	a, err := ParseAgent(fmt.Sprintf("vsock://%d:%d", lowest+rand.IntN(count), transport.DefaultPort))
	a.random = true
	return a, err
}

// ParseAgent reads a URL as `mk-shim run --agent` does.
func ParseAgent(text string) (Agent, error) {
	address, err := transport.Parse(text)
	if err != nil {
		return Agent{}, err
	}
	parts, err := url.Parse(address.String())
	if err != nil {
		return Agent{}, err
	}
	a := Agent{address: address, cid: hybridCID}
	port := parts.Port()
	switch parts.Scheme {
	case "unix": // a namespace plays the child
		a.socket = parts.Path
		a.listen = address.String()
		return a, nil
	case "hvsock":
		colon := strings.LastIndexByte(parts.Path, ':')
		a.socket = parts.Path[:colon]
		port = parts.Path[colon+1:]
	default:
		if parts.Hostname() == "any" {
			return Agent{}, fmt.Errorf("address %q: needs the child's CID, such as vsock://7:%s", text, port)
		}
		a.cid = parts.Hostname()
	}
	if address.Multikernel() {
		a.listen = "vsock://any:" + port + "?transport=multikernel"
	} else if port != strconv.Itoa(transport.DefaultPort) {
		a.listen = "vsock://any:" + port
	}
	return a, nil
}

func (a Agent) String() string { return a.address.String() }

// isVhost reports whether the host dials the child by the vsock of an ordinary kernel.
func (a Agent) isVhost() bool { return !a.absent && a.socket == "" && !a.address.Multikernel() }

// inNamespace runs f where the child's vsock is. The rules of [netns.Namespace.Do] hold for f.
func (a Agent) inNamespace(f func() error) error {
	if a.namespace == nil {
		return f()
	}
	return a.namespace.Do(f)
}

// CheckFree returns an error if another child has the address.
func (a Agent) CheckFree(ctx context.Context) error {
	if a.address.Multikernel() { // a dial can leak a socket there, and kerf refuses an instance that runs
		return nil
	}
	if a.socket != "" && !a.sandboxed {
		return a.removeStaleSocket()
	}
	if a.namespace != nil || a.random || a.sandboxed || a.absent {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeTime)
	defer cancel()
	conn, err := transport.Dial(ctx, a.address)
	if err != nil { // if a child without an agent has the CID, the launcher says so
		return nil
	}
	conn.Close()
	return fmt.Errorf("another child answers at %s: give this one another CID, "+
		"or leave out --agent and write {cid} in its launcher", a)
}

// removeStaleSocket removes the socket of a VMM that has ended. Firecracker leaves its socket
// behind, and does not start while the file exists.
func (a Agent) removeStaleSocket() error {
	info, err := os.Lstat(a.socket)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if info.Mode().Type() != fs.ModeSocket {
		return fmt.Errorf("%s exists, and is not a socket: choose another path for the child's vsock", a.socket)
	}
	conn, err := net.DialTimeout("unix", a.socket, probeTime)
	if errors.Is(err, unix.ECONNREFUSED) {
		return os.Remove(a.socket)
	}
	if err == nil {
		conn.Close()
	}
	return fmt.Errorf("another program listens on %s: choose another path for the child's vsock", a.socket)
}
