package enforcer

import (
	"net/netip"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/datapath/classifier"
	"mknet/spec/policy"
)

// Kernel is the policy maps of one process, empty at first. Each method changes one map
// completely or not at all. You may delete an entry that does not exist.
type Kernel interface {
	// InsertTable inserts a table with a number that no point uses yet. It may have an annex.
	// Calls may run concurrently.
	InsertTable(number uint32, table []byte) error
	HasTable(number uint32) (bool, error)
	DeleteTable(number uint32) error

	Points() bpf.ByAddress[Point]
	Identities() bpf.ByAddress[Identity]

	// Inherit copies an endpoint's point, tables and identity from the earlier
	// process's maps. The address is invalid if there was no point.
	Inherit(id uint64) (netip.Addr, Point, Identity, error)

	// Hash prepares the kernel for rules with domain names, and returns their hash function.
	Hash() (classifier.Hash, error)
	SetDNSPod(netip.Addr) error
	// ForgetAliases closes the addresses of some names that have led an endpoint to a target by a CNAME.
	ForgetAliases(which func(id uint64, alias, target string) bool) error

	// Barrier waits until all running programs have ended.
	Barrier() error
}

// Values of the maps: the rules of an endpoint, and the class of an address.
type (
	Point    = bpf.ProgramPoint
	Identity = bpf.ProgramIdentity
)

// Flags of a point.
const (
	pointProbes     = uint32(bpf.ProgramPointFlagPOINT_PROBES)
	pointReject     = uint32(bpf.ProgramPointFlagPOINT_REJECT)
	pointAudit      = uint32(bpf.ProgramPointFlagPOINT_AUDIT)
	pointOnlyListed = uint32(bpf.ProgramPointFlagPOINT_ONLY_LISTED)
	pointDenials    = uint32(bpf.ProgramPointFlagPOINT_DENIALS)
	pointPodList    = uint32(bpf.ProgramPointFlagPOINT_POD_LIST)
	pointTLS        = uint32(bpf.ProgramPointFlagPOINT_TLS)
	pointHTTP       = uint32(bpf.ProgramPointFlagPOINT_HTTP)
	pointProxy      = uint32(bpf.ProgramPointFlagPOINT_PROXY)
	pointNoDNS      = uint32(bpf.ProgramPointFlagPOINT_NO_DNS)
	pointOnlyDenied = uint32(bpf.ProgramPointFlagPOINT_ONLY_DENIED)
	pointNames      = uint32(bpf.ProgramPointFlagPOINT_ACL_NAMES) // shifted by the tier
	pointAnyNames   = (1<<policy.Tiers - 1) * pointNames
)
