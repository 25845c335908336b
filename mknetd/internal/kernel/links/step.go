package links

import (
	"net/netip"
	"strings"

	"mknet/spec/endpoint"
)

// Step describes an object of a plan. Each kind uses some of the fields.
type Step struct {
	Kind  *kind  // see kinds_linux.go
	Where string // endpoint.InHost or endpoint.InNamespace
	Link  string // the device, or the device of the object; may be empty

	IPv6    bool // rule: its family
	Initial bool // ADD sets it; later it may have any value

	Number    int          // kinds of newNumberKind
	Peer      string       // veth: name of the other end; filter: see its program
	PeerWaits bool         // veth: the other end stays on the host
	MTUBytes  int          // devices; route: its own MTU, 0: none
	Prefix    netip.Prefix // address: the address with its prefix length; route: destination
	Via, Src  netip.Addr   // route: gateway and source; rule: source; neighbour and local: Via is its address
	Table     uint32       // route and rule; 0: main
	Priority  uint32       // route: metric; rule: priority
	Blackhole bool         // route: unreachable, without a device
	Path      string       // sysctl: below /proc/sys
	Value     string       // sysctl; filter: its program; borrowed device: its alternative name
	Optional  bool         // sysctl: the file may be missing
	Shared    bool         // sysctl: of a device that is not ours, so accept every value except 0
	RateBits  uint64       // qdisc: bits per second
	BurstBits uint64       // qdisc: bits

	MAC           endpoint.MAC // mac, neighbour
	OnLink        bool         // route: scope link
	InResult      bool         // route: the CNI result of a pod lists it
	MSSBytes      int          // route: advmss, 0: none
	NoPrefixRoute bool         // address: tell the kernel not to add a route for its prefix
}

// numberStep is for a kind of newNumberKind.
func numberStep(k *kind, where, link string, number int) Step {
	return Step{
		Kind:   k,
		Where:  where,
		Link:   link,
		Number: number,
	}
}

// sysctlStep sets a number below /proc/sys/net/FAMILY/conf/LINK.
func sysctlStep(where, link, family, key, value string) Step {
	return Step{
		Kind:  sysctlKind,
		Where: where,
		Link:  link,
		Path:  "net/" + family + "/conf/" + link + "/" + key,
		Value: value,
	}
}

// localStep makes ADD wait until the kernel accepts packets to an IPv6 address in the namespace.
func localStep(link string, address netip.Addr) Step {
	return Step{Kind: localKind, Where: inNS, Link: link, Via: address, Initial: true}
}

func addressStep(where, link string, address netip.Prefix) Step {
	return Step{
		Kind:   addressKind,
		Where:  where,
		Link:   link,
		Prefix: address,
	}
}

// unroutedAddressStep is addressStep without the kernel's route for the prefix.
func unroutedAddressStep(where, link string, address netip.Prefix) Step {
	s := addressStep(where, link, address)
	s.NoPrefixRoute = true
	return s
}

func filterStep(where, link, program, peer string) Step {
	return Step{
		Kind:  filterKind,
		Where: where,
		Link:  link,
		Value: program,
		Peer:  peer,
	}
}

func upStep(where, link string) Step { return Step{Kind: upKind, Where: where, Link: link} }

// IsDevice returns true for devices. Do not make them again while a shim uses the TUN.
func (s Step) IsDevice() bool { return s.Kind.isDevice }

// isOnDevice returns true if the object needs a device, but is not one.
func (s Step) isOnDevice() bool { return s.Link != "" && !s.IsDevice() }

// family returns the family of a step. One without addresses counts as IPv4.
func (s Step) family() endpoint.Family {
	if s.IPv6 || s.Prefix.Addr().Is6() || s.Via.Is6() || s.Src.Is6() || strings.HasPrefix(s.Path, "net/ipv6/") {
		return endpoint.IPv6
	}
	return endpoint.IPv4
}

func (s Step) isFirstHop() bool {
	return s.Value == fromChild || s.Value == toChild
}

// hook returns where a filter runs, in the words of tc.
func (s Step) hook() string {
	if s.Value == toClone || s.Value == toGuest || s.Value == toChild {
		return "egress"
	}
	return "ingress"
}

// priority orders the filters of a hook, so that policy sees a clone's translated addresses.
func (s Step) priority() uint16 {
	if s.Value == toClone || s.Value == toGuest || s.Value == fromChild {
		return 2
	}
	return 1
}
