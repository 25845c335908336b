// Package childboot defines what the host hands to a child kernel at boot: the keys of the
// kernel command line, and the paths in the archive of `mknetd child initrd`. mknetd writes
// both, and mk-agent reads them.
//
// Users keep archives and scripts across releases, so never change a value here.
package childboot

import "strings"

// Keys of the kernel command line.
const (
	KeySandbox    = "mknet.sandbox"    // sandbox ID
	KeyGeneration = "mknet.generation" // sandbox generation
	KeyEndpoint   = "mknet.endpoint"   // endpoint generation, 32 hex digits; optional
	KeyToken      = "mknet.token"      // 64 hex digits, good for one session
	KeyListen     = "mknet.listen"     // URL to listen on; optional
	KeyAllowCID   = "mknet.allow-cid"  // vsock peers that may be the shim, separated by commas; optional
	// KeyJobs=1 lets the host send a job.
	KeyJobs = "mk-agent.jobs"
	// KeyUser has the USER[:GROUP] of the agent's command, and of a job that names none.
	KeyUser = "mk-agent.user"
	// KeyKnock is a vsock URL of the host, which the agent dials once when it listens.
	KeyKnock = "mk-agent.knock"
	// KeyCryptoTests=1 makes the agent undo cryptomgr.notests when it has reached the root file system.
	KeyCryptoTests = "mk-agent.crypto-tests"
	// KeyNIC=1 makes the agent configure the child's NIC in place of mkn0. Its sessions then carry no packets.
	KeyNIC = "mk-agent.nic"
	// KeyLink has the settings of that NIC if no shim will come, see package linkconfig. An agent refuses an unknown
	// key with this prefix, so one that cannot do without a shim does not wait for ever.
	KeyLink = "mknet.link"
	// KeyMultikernel=1 says that root in this child controls the host. The multikernel transport implies it.
	KeyMultikernel = "mk-agent.multikernel"
)

// MultikernelUser is the default of KeyUser on Multikernel Linux, where root in a child controls the host.
const MultikernelUser = "65534:65534"

// IsRoot reports whether a value of KeyUser names root.
func IsRoot(user string) bool {
	name, _, _ := strings.Cut(user, ":")
	return name == "root" || name == "0"
}

// Paths in the archive. They have a directory of their own, because /sbin and /lib are symbolic
// links in some images and directories in others.
const (
	// Init is a symbolic link to Agent.
	Init = "/init"
	// Agent is mk-agent.
	Agent = "/mknet/mk-agent"
	// Modules has uncompressed kernel modules. mk-agent loads them in the order of their names.
	Modules = "/mknet/modules"
	// Command is a JSON array of strings: the program that mk-agent starts, and its arguments.
	Command = "/mknet/command.json"
	// Jobs is an empty file that lets the host send a job, as KeyJobs does.
	Jobs = "/mknet/jobs"
	// Archives has a directory for each archive in the initramfs, because users join archives.
	// An archive from another tool has none.
	Archives = "/mknet/archives"
)

// Files in an archive's directory below Archives.
const (
	// FirstMark is the archive's first file, a Mark in JSON.
	FirstMark = "first"
	// LastMark is its last file, with the bytes of FirstMark. Its mere presence proves nothing: a
	// kernel that has no room for the content still makes the file, at its full size.
	LastMark = "last"
	// Added has the paths that the user has added, each with a zero byte at its end. An absolute path
	// is one of --add, and may be a link to the file. A relative path is in the last absolute one, and
	// comes after its parent. The file is missing if there are none.
	Added = "added"
)

// Mark describes an archive.
type Mark struct {
	MemoryMiB int `json:"memoryMiB"` // that a child needs to boot it
}

// GatewayVariable gives the child's command the address of its gateway. The host's allowed
// ports of localhost answer there.
const GatewayVariable = "MKNET_GATEWAY"
