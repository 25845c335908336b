// Package probe has the messages between `mknetd child check` and the job that it runs in the child.
//
// That job is mk-agent's own program, so the child needs no other file. It writes a Hello, and then a Reply for each
// Request on its standard input. Each message is one line of JSON. The probe only acts, and the host judges.
package probe

import (
	"cmp"
	"net/netip"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Command is the subcommand of mk-agent that runs the probe.
const Command = "probe"

// ExitStatus is the probe's status at the end of its input. No failure has that status.
const ExitStatus = 7

// Hello describes the child.
type Hello struct {
	Version  string `json:"version"` // of mk-agent
	Kernel   Kernel `json:"kernel"`
	MTUBytes int    `json:"mtu"`
	HasIPv6  bool   `json:"hasIPv6"` // the kernel has IPv6, and it is turned on
	// The probe sends back all data that arrives at these ports.
	TCPPort uint16 `json:"tcpPort"`
	UDPPort uint16 `json:"udpPort"`
}

// Request has one of its fields set.
type Request struct {
	Send *Datagram `json:"send,omitempty"`
	// PowerOff stops the child's kernel without a shutdown. It names the host's kernel, which the probe must not stop.
	PowerOff *Kernel `json:"powerOff,omitempty"`
}

// Datagram is one UDP packet. From need not be an address of the child.
type Datagram struct {
	From netip.Addr     `json:"from"`
	To   netip.AddrPort `json:"to"`
	Text string         `json:"text"`
}

// Reply answers a Request.
type Reply struct {
	Error string `json:"error,omitempty"`
}

// Kernel identifies one boot of a kernel.
type Kernel struct {
	Release string `json:"release"` // as `uname -rm` prints it
	BootID  string `json:"bootID"`
	// MountedID is set if a file covers the kernel's boot ID, as in some containers. The ID then proves nothing.
	MountedID    bool   `json:"mountedID"`
	PIDNamespace string `json:"pidNamespace"`
}

// MayPowerOff reports whether reboot(2) here leaves the host running. In a PID namespace below the host's, that call
// ends only the namespace.
func (k Kernel) MayPowerOff(host Kernel) bool {
	const initialNamespace = "pid:[4026531836]" // PROC_PID_INIT_INO
	if k.MountedID || (host.MountedID && k.PIDNamespace == host.PIDNamespace) {
		return !slices.Contains([]string{"", initialNamespace, host.PIDNamespace}, k.PIDNamespace)
	}
	return host.BootID != "" && k.BootID != host.BootID
}

// RunningKernel returns the kernel of this process.
func RunningKernel() (Kernel, error) {
	const idFile = "/proc/sys/kernel/random/boot_id"
	var system unix.Utsname
	var files unix.Statfs_t
	id, err := os.ReadFile(idFile)
	err = cmp.Or(err, unix.Uname(&system), unix.Statfs(idFile, &files))
	namespace, _ := os.Readlink("/proc/self/ns/pid") // a kernel may have no PID namespaces
	return Kernel{
		Release:      unix.ByteSliceToString(system.Release[:]) + " " + unix.ByteSliceToString(system.Machine[:]),
		BootID:       strings.TrimSpace(string(id)),
		MountedID:    files.Type != unix.PROC_SUPER_MAGIC,
		PIDNamespace: namespace,
	}, err
}
