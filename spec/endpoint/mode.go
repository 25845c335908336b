package endpoint

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Mode selects the role and the wiring of an endpoint. Ask for one of its properties, and do
// not compare modes: the next mode would take the wrong branch.
type Mode string

// Values of mk-cni's key "mode".
const (
	Multikernel Mode = "multikernel" // veth + TUN, carried into a child kernel by mk-shim
	Veth        Mode = "veth"        // an ordinary pod of the same kernel
	Tap         Mode = "tap"         // a micro-VM whose VMM opens a TAP
	Netdev      Mode = "netdev"      // a child behind a NIC that the host already has
)

// Role decides an endpoint's rights, address pool, NAT and eBPF programs.
type Role int

// Roles. An empty or unknown mode has none.
const (
	RolePod   Role = iota + 1 // runs on the host's kernel, and owns the inside of its namespace
	RoleChild                 // has its own kernel; the namespace routes for it
)

// Wiring is the device by which packets reach the workload.
type Wiring int

// Wirings. An empty or unknown mode has none.
const (
	ByVeth Wiring = iota + 1
	ByTUN
	ByTAP
	ByDevice
)

var modes = map[Mode]struct {
	role   Role
	wiring Wiring
	shim   bool
}{
	Veth:        {RolePod, ByVeth, false},
	Multikernel: {RoleChild, ByTUN, true},
	Tap:         {RoleChild, ByTAP, false},
	Netdev:      {RoleChild, ByDevice, false},
}

// Modes lists all modes in alphabetical order.
func Modes() []Mode { return slices.Sorted(maps.Keys(modes)) }

func (m Mode) Role() Role     { return modes[m].role }
func (m Mode) Wiring() Wiring { return modes[m].wiring }
func (m Mode) IsPod() bool    { return m.Role() == RolePod }
func (m Mode) IsChild() bool  { return m.Role() == RoleChild }

// HasShim reports whether a process must bind the endpoint and carry its packets.
func (m Mode) HasShim() bool { return modes[m].shim }

// HasNIC reports whether the workload is a guest that configures its own Ethernet device.
func (m Mode) HasNIC() bool { return m.IsChild() && !m.HasShim() }

// Validate refuses an empty or unknown mode.
func (m Mode) Validate() error {
	if _, known := modes[m]; known {
		return nil
	}
	var names []string
	for _, mode := range Modes() {
		names = append(names, strconv.Quote(string(mode)))
	}
	last := len(names) - 1
	return fmt.Errorf("must be %s or %s", strings.Join(names[:last], ", "), names[last])
}
