package child

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mknet/shim/transport"
)

// probeTime limits the search for another child at the agent's address.
const probeTime = 2 * time.Second

// Agent is the address of a child's mk-agent.
type Agent struct {
	address transport.Address // as the host dials it
	listen  string            // as the child listens; empty for the agent's default
	socket  string            // the Unix socket on the host, if there is one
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
	a := Agent{address: address}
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
	}
	if address.Multikernel() {
		a.listen = "vsock://any:" + port + "?transport=multikernel"
	} else if port != strconv.Itoa(transport.DefaultPort) {
		a.listen = "vsock://any:" + port
	}
	return a, nil
}

func (a Agent) String() string { return a.address.String() }

// CheckFree returns an error if another child has the address.
func (a Agent) CheckFree(ctx context.Context) error {
	if a.address.Multikernel() { // a dial can leak a socket there, and kerf refuses an instance that runs
		return nil
	}
	if a.socket != "" {
		return a.removeStaleSocket()
	}
	ctx, cancel := context.WithTimeout(ctx, probeTime)
	defer cancel()
	conn, err := transport.Dial(ctx, a.address)
	if err != nil { // if a child without an agent has the CID, the launcher says so
		return nil
	}
	conn.Close()
	return fmt.Errorf("another child answers at %s: give this one another CID, in --agent and in its launcher", a)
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
