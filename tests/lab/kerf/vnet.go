package kerf

import (
	"fmt"
	"net"

	"mknet/tests/lab/netlab"
)

// nic is a virtio NIC. A veth plays it, with one MAC address at both ends, as mk_vnet has.
type nic struct {
	link   string // the host's end
	exists bool   // false without mk_vnet, and if another link has that name
}

// linkName returns the name that mk_vnet gives to the link of a virtio device.
func linkName(instance string, index int) string { return fmt.Sprintf("mk-%.9s-%d", instance, index) }

// Network returns the namespace of the current or the next boot, with the NICs eth0, eth1 and so on.
// It is nil if the instance has no NIC.
func (i *Instance) Network() *netlab.Namespace {
	defer i.host.lock()()
	return i.network
}

// newNetworkLocked returns a namespace as a kernel has it at its start.
func (h *Host) newNetworkLocked() (*netlab.Namespace, error) {
	h.networks++
	ns := &netlab.Namespace{Name: fmt.Sprint("kerf-", h.networks)}
	if err := netlab.MakeNamespace(ns.Name); err != nil {
		return nil, err
	}
	_, err := ns.Try("ip", "link", "set", "lo", "down")
	return ns, err
}

func (i *Instance) makeNetworkLocked() (err error) {
	if len(i.nics) == 0 {
		return nil
	}
	i.network, err = i.host.newNetworkLocked()
	if err == nil && !i.host.lacksVnet {
		i.addLinksLocked()
	}
	return err
}

func (i *Instance) addLinksLocked() {
	for number, n := range i.nics {
		if _, err := net.InterfaceByName(n.link); err == nil {
			continue
		}
		mac := fmt.Sprintf("06:6d:6b:%02x:%02x:%02x", byte(i.host.networks), i.ID, number)
		_, err := netlab.Try("ip", "link", "add", n.link, "address", mac, "type", "veth",
			"peer", "name", fmt.Sprint("eth", number), "address", mac, "netns", i.network.Name)
		i.host.check(err)
		n.exists = true
	}
}

func (i *Instance) removeLinksLocked() {
	for _, n := range i.nics {
		if n.exists {
			_, err := netlab.Try("ip", "link", "del", n.link) // it fails if mknet has deleted the link
			i.host.check(err)
			n.exists = false
		}
	}
}

func (i *Instance) removeNetworkLocked() {
	if i.network != nil {
		i.removeLinksLocked()
		i.host.check(netlab.RemoveNamespace(i.network.Name))
		i.network = nil
	}
}

// resetNetworkLocked moves the NICs into a new namespace after a halt. That ends their carrier, and the next kernel
// finds none of the old one's settings.
func (i *Instance) resetNetworkLocked() {
	if i.network == nil {
		return
	}
	next, err := i.host.newNetworkLocked()
	if err != nil {
		i.host.check(err)
		return
	}
	for number, n := range i.nics {
		if n.exists {
			_, err := i.network.Try("ip", "link", "set", fmt.Sprint("eth", number), "netns", next.Name)
			i.host.check(err)
		}
	}
	i.host.check(netlab.RemoveNamespace(i.network.Name))
	i.network = next
}

// setVnet loads or unloads mk_vnet. That makes or removes the links of all instances.
func (h *Host) setVnet(loaded bool) {
	defer h.lock()()
	h.lacksVnet = !loaded
	for _, i := range h.instances {
		if loaded {
			i.addLinksLocked()
		} else {
			i.removeLinksLocked()
		}
	}
}
