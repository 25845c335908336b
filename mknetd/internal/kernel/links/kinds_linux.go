package links

import (
	"context"

	"github.com/vishvananda/netlink"
)

// Values of endpoint.Fault.Kind and Owned.Kind that other packages use too.
const (
	KindVeth    = "veth"
	KindSysctl  = "sysctl"
	KindRule    = "rule"
	KindRoute   = "route"
	KindAltName = "altname" // the alternative name of a borrowed device, only in Owned
)

// Devices.
var (
	vethKind     = newDeviceKind(KindVeth, ensureVeth, checkVeth, goesWithDevice) // the host's end; makes the pair
	peerKind     = newDeviceKind("peer", ensurePeer, checkVeth, goesWithDevice)   // the end in the namespace
	tunKind      = newDeviceKind("tun", ensureTun, checkTun, goesWithDevice)
	tapKind      = newDeviceKind("tap", ensureTAP, checkTAP, removeDevice)
	borrowedKind = newDeviceKind("device", ensureBorrowed, checkBorrowed, removeBorrowed) // a NIC of the host
)

// Numbers of a device.
var (
	mtuKind = newNumberKind("mtu", "%d",
		func(a *netlink.LinkAttrs) *int { return &a.MTU }, (*netlink.Handle).LinkSetMTU)
	// The firewall rules read an endpoint's rights from the group of its host veth.
	groupKind = newNumberKind("group", "%#x",
		func(a *netlink.LinkAttrs) *uint32 { return &a.Group }, (*netlink.Handle).LinkSetGroup)
)

// Other objects.
var (
	// upKind brings a device up. Its removal deletes the device, so that no packet passes after the firewall rules go.
	upKind      = newKind(KindUp, ensureUp, checkUp, removeUp, asLink)
	macKind     = newKind("mac", ensureMAC, checkMAC, goesWithDevice, asLink)
	sysctlKind  = newKind(KindSysctl, ensureEitherSysctl, checkSysctl, goesWithDevice, asSysctl)
	addressKind = newKind("address", ensureAddress, checkAddress, goesWithDevice, asAddress)
	ruleKind    = newKind(KindRule, ensureRule, checkRule, removeRule, asRule)
	routeKind   = newKind(KindRoute, ensureRoute, checkRoute, removeRoute, asRoute)
	qdiscKind   = newKind("qdisc", ensureQdisc, checkQdisc, goesWithDevice, asQdisc)     // limits the bandwidth
	filterKind  = newKind("filter", ensureFilter, checkFilter, goesWithDevice, asFilter) // an eBPF program
	noXDPKind   = newKind("xdp", ensureNoXDP, checkNoXDP, goesWithDevice, asLink)        // the absence of an XDP program
	// localKind is the kernel's own route to an IPv6 address.
	localKind = newKind("local", awaitLocal, checkLocal, goesWithDevice, asLocalRoute)
	// neighbourKind is a permanent entry. In one of arpKind, the kernel learns a guest's MAC address.
	neighbourKind = newKind("neighbour", ensureNeigh, checkNeigh, goesWithDevice, asNeighbour)
	arpKind       = newKind("arp", ensureARP, checkARP, goesWithDevice, asNeighbour)
)

// kind is a kind of step with its operations. Make one with a function of this file: they take the operations as
// arguments, so a kind that lacks one does not compile.
type kind struct {
	Name     string // in faults, logs and metrics
	isDevice bool
	ensure   ensureFunc
	check    checkFunc
	remove   removeFunc
	notation notation
}

type (
	// ensureFunc makes or repairs the object. The link is the device that has the object, if there is one.
	ensureFunc func(*Object, nsHandle, netlink.Link) error
	// checkFunc returns one line for each difference, and changes nothing.
	checkFunc func(*Object, nsHandle, netlink.Link) ([]problem, error)
	// removeFunc succeeds if the object is missing.
	removeFunc func(context.Context, *Object, nsHandle) error
)

// goesWithDevice is the removeFunc of an object that is gone after upKind has deleted the device.
var goesWithDevice removeFunc

func newKind(name string, ensure ensureFunc, check checkFunc, remove removeFunc, n notation) *kind {
	return &kind{
		Name:     name,
		ensure:   ensure,
		check:    check,
		remove:   remove,
		notation: n,
	}
}

// newDeviceKind returns a kind that a repair never makes again, because a shim or a VMM may have the device open.
func newDeviceKind(name string, ensure ensureFunc, check checkFunc, remove removeFunc) *kind {
	k := newKind(name, ensure, check, remove, asLink)
	k.isDevice = true
	return k
}

// newNumberKind returns a kind that holds an attribute of a device at Step.Number. Faults print it with format.
func newNumberKind[T int | uint32](
	name, format string, attribute func(*netlink.LinkAttrs) *T, set func(*netlink.Handle, netlink.Link, int) error,
) *kind {
	n := numberAttribute[T]{format, attribute, set}
	return newKind(name, n.ensure, n.check, goesWithDevice, asLink)
}

// KindUp is the kind of the step that sets a link up.
const KindUp = "link"
