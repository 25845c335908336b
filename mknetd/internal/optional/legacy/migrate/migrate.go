// Package migrate takes over a node from release 0.1, which kept its state in one bbolt
// file and had other iptables rules and eBPF maps. Later releases need no migration.
//
// [Files] converts the stored state and changes nothing in the kernel. [Kernel] then
// replaces rules and programs while a fence drops the endpoints' packets. If mknetd is
// killed at any step, the next start repeats the unfinished part. spec/old-releases.md explains
// both to operators.
package migrate

import (
	"net/netip"
	"slices"
	"sync"

	"mknet/spec/crash"
	"mknet/spec/endpoint"
)

// Files in the state directory.
const (
	databaseFile = "state.db"          // release 0.1's state; never changed
	importedFile = "state.db.imported" // SHA-256 of the state.db that Files has converted
	pendingFile  = "state.db.pending"  // exists until Kernel has finished
	unusedFile   = "state.db.policies" // its policies, if a later release has others
)

// The crash point is declared on first use, because only `make compat` can reach it, and
// tests/slow/crash demands a visit of each declared point.
var stepDone = sync.OnceValue(func() *crash.Point { return crash.New("migrate.step-done") })

// oldTransit is the start of release 0.1's default transit pool.
var oldTransit = netip.MustParseAddr("100.64.0.0")

// TransitPool returns the transit pool to use. The default has changed since release 0.1, but
// the firewall guards one pool only, so the old default stays while all children use it.
func TransitPool(configured endpoint.Pools, all []endpoint.Endpoint) netip.Prefix {
	old := netip.PrefixFrom(oldTransit, configured.Child.Bits())
	inside := func(ep endpoint.Endpoint) bool { return old.Contains(ep.TransitHost) }
	outside := func(ep endpoint.Endpoint) bool { return ep.TransitHost.IsValid() && !inside(ep) }
	if configured.Transit == endpoint.DefaultPools.Transit && slices.ContainsFunc(all, inside) && !slices.ContainsFunc(all, outside) {
		return old
	}
	return configured.Transit
}
