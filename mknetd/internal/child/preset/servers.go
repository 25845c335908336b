package preset

import (
	"errors"
	"os"
	"os/exec"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/sandbox"
)

// Marks for the sockets of the servers in a launcher's sandbox.
const (
	FilesMark    = "{virtiofs}"
	WritableMark = "{virtiofs-writable}"
	VsockMark    = "{vhost-user-vsock}"
)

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

// FileServer returns a virtiofsd that serves the root of its sandbox, and does no confining of its own.
func FileServer() (sandbox.Server, error) {
	server := sandbox.Server{Inherited: FilesSocket}
	for _, name := range []string{"/usr/libexec/virtiofsd", "/usr/lib/virtiofsd", "virtiofsd"} {
		if path, err := exec.LookPath(name); err == nil && !isOfQEMU(path) {
			server.Args = []string{
				path, "--fd=3", "--shared-dir", "/", "--sandbox", "none", "--announce-submounts", "--xattr",
				"--rlimit-nofile", "0", "--inode-file-handles=never", "--log-level", "error",
			}
			return server, nil
		}
	}
	if !exists(qemuFileServer) {
		return server, errors.New("virtiofsd is missing, which gives the child this host's files\n" +
			"  -> install it (Debian 13: apt-get install virtiofsd; Debian 12 has it in qemu-system-common; " +
			"RHEL: dnf install virtiofsd)")
	}
	server.Args = []string{
		qemuFileServer, "--fd=3", "--rlimit-nofile=0",
		"-o", "source=/,sandbox=chroot,announce_submounts,xattr,log_level=err",
		"-o", "modcaps=-chown:-dac_override:-fowner:-fsetid:-setgid:-setuid:-mknod:-setfcap",
	}
	server.Capabilities = []uintptr{unix.CAP_SETPCAP} // it ends if it cannot empty its bounding set
	return server, nil
}

// qemuFileServer came with QEMU up to 7.2. It has other options than its successor, and always calls chroot(2).
const qemuFileServer = "/usr/lib/qemu/virtiofsd"

// isOfQEMU is false if the old path is only a link to the successor, as in Debian 13.
func isOfQEMU(path string) bool {
	old, oldErr := os.Lstat(qemuFileServer)
	found, err := os.Stat(path)
	return oldErr == nil && err == nil && os.SameFile(old, found)
}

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
