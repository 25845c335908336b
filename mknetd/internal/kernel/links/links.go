// Package links owns the links, addresses, routes, rules, sysctls and queueing
// disciplines of endpoints. It writes no firewall rules and no records.
//
// [PlanFor] lists the objects of an endpoint. [Host.Devices] and [Host.Live] return
// them with methods to make, check and remove them. For an ADD, the engine makes first
// the devices, then the firewall rules, then the live objects; for a DEL it removes
// them in reverse order.
//
// Read step.go, kinds_linux.go and plan.go first. Most other files have the operations of one kind.
//
// A link belongs to an endpoint if its alias has the full generation
// ([endpoint.Generation.Alias]). Package links never changes other links, even if they
// have our names.
package links

import (
	"errors"
	"net/netip"

	"mknet/spec/endpoint"
)

var (
	// ErrForeign: another program has an object with this name. Ensure does not change
	// it.
	ErrForeign = errors.New("belongs to another program")
	// ErrExists, together with ErrForeign: the namespace already has an interface with
	// the requested name (CNI SPEC, ADD).
	ErrExists = errors.New("interface already exists")
	// ErrNoUplink: no interface leads to other machines, or none has the given name.
	// Try again after Watch reports a change.
	ErrNoUplink = errors.New("this host has no way to other hosts")
)

// Uplink is the host's interface to other networks.
type Uplink struct {
	Name     string
	Index    int
	Addr     netip.Addr // its address; invalid if it has none
	Sole     bool       // Addr is its only primary address
	MTUBytes int
	Others   []string // more interfaces that lead to other machines
}

// Names returns the names of all egress interfaces.
func (u Uplink) Names() []string {
	if u.Name == "" {
		return nil
	}
	return append([]string{u.Name}, u.Others...)
}

// FreeNames are unused names and numbers for a new attachment in a namespace.
type FreeNames struct {
	PeerLink   string // the first free mkhostN
	RouteTable uint32 // number of its table, and the priority of its rule `iif <TUN> lookup`
	// MainDefault: the namespace's main table has no default route, so the new
	// attachment adds one.
	MainDefault  bool
	MainDefault6 bool // the same in IPv6
}

// Owned is a link or namespace that mknet made.
type Owned struct {
	Kind       string // "veth" or "netns"
	Name       string
	Generation endpoint.Generation
}
