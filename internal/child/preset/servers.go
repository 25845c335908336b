package preset

import (
	"errors"

	"mknet/internal/sandbox"
)

// Marks for the sockets of the servers in a launcher's sandbox.
const (
	FilesMark    = "{virtiofs}"
	WritableMark = "{virtiofs-writable}"
	VsockMark    = "{vhost-user-vsock}"
)

// WritableTag names the virtiofs device behind WritableMark.
const WritableTag = "writable"

// The sockets in that sandbox.
const (
	FilesSocket    = sandbox.SocketDir + "/files"
	WritableSocket = sandbox.SocketDir + "/writable"
	VsockSocket    = sandbox.SocketDir + "/vsock"
	// AgentSocket leads to the child's ports, as the socket of Firecracker does.
	AgentSocket = sandbox.SocketDir + "/child"
)

// The agent dials KnockURL when it listens, and so reaches KnockSocket. The shim must not dial before that:
// vhost-device-vsock 0.3 loses its worker thread if a connection arrives while the child's driver starts.
const (
	KnockURL    = "vsock://2:1023"
	KnockSocket = AgentSocket + "_1023"
)

const vsockProgram = "vhost-device-vsock"

// VsockServer returns a vsock device that needs no module of the host's kernel.
func VsockServer() (sandbox.Server, error) {
	path, err := Program(vsockProgram)
	if err != nil {
		return sandbox.Server{}, errors.New("the child needs a vsock device\n" +
			"  -> run modprobe vhost_vsock; if the kernel lacks it, install Debian's package " + vsockProgram)
	}
	return sandbox.Server{
		Args:    []string{path, "--socket", VsockSocket, "--uds-path", AgentSocket, "--tx-buffer-size", "1048576"},
		Sockets: []string{VsockSocket, AgentSocket},
	}, nil
}
