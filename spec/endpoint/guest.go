package endpoint

import (
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
)

// TAP describes the device that a VMM opens.
type TAP struct {
	Name string `json:"name,omitempty"` // default: tap0 for the namespace's first attachment
	// A process without CAP_NET_ADMIN must match Owner and Group, as far as they are set.
	// Without both, only root may open the TAP.
	Owner  *uint32 `json:"owner,omitempty"`
	Group  *uint32 `json:"group,omitempty"`
	Queues int     `json:"queues,omitempty"` // above 1, the VMM must open it with IFF_MULTI_QUEUE
}

// maxTAPQueues is MAX_TAP_QUEUES in drivers/net/tun.c.
const maxTAPQueues = 256

// Validate accepts the zero value.
func (t TAP) Validate() error {
	if t.Queues < 0 || t.Queues > maxTAPQueues {
		return fmt.Errorf("queues %d: must be from 1 to %d", t.Queues, maxTAPQueues)
	}
	for _, id := range []*uint32{t.Owner, t.Group} {
		if id != nil && *id == math.MaxUint32 {
			return fmt.Errorf("%d is not a user or group ID", *id)
		}
	}
	if t.Name == "" {
		return nil
	}
	return ValidateDeviceName(t.Name)
}

// Device is a NIC that an endpoint has borrowed from the host.
type Device struct {
	Name     string `json:"name"`
	Index    int    `json:"index"` // tells it from a later device with the same name
	MTUBytes int    `json:"mtu"`
}

// Guest is the network as a guest with a NIC sees it. Only clones have Address and Gateway,
// which mknetd translates to those of the endpoint.
type Guest struct {
	Address    netip.Prefix `json:"address,omitzero"`
	Gateway    netip.Addr   `json:"gateway,omitzero"`
	Address6   netip.Prefix `json:"address6,omitzero"` // its gateway is ChildGateway6
	MAC        MAC          `json:"mac,omitzero"`
	GatewayMAC MAC          `json:"gatewayMAC,omitzero"`
}

// IsClone reports whether the guest's addresses are translated.
func (g Guest) IsClone() bool { return g.Address.IsValid() }

// Validate checks the settings of a clone.
func (g Guest) Validate() error {
	addr := g.Address.Addr()
	switch {
	case !g.Address.IsValid() || !g.Gateway.IsValid() || g.MAC.IsZero() || g.GatewayMAC.IsZero():
		return errors.New("needs address, gateway, mac and gatewayMAC, because a snapshot remembers all four")
	case !addr.Is4() || ValidateGateway(g.Address, addr) != nil:
		return fmt.Errorf("address %s: must be the IPv4 address of a host", g.Address)
	case g.Gateway == addr || !g.Address.Contains(g.Gateway):
		return fmt.Errorf("gateway %s: must be another address in %s", g.Gateway, g.Address.Masked())
	}
	if err := ValidateAddress6(g.Address6.Addr()); err != nil && g.Address6.IsValid() {
		return fmt.Errorf("address6 %w", err)
	}
	return ValidateGateway(g.Address, g.Gateway)
}

// GuestView returns Guest with the addresses that the guest must configure.
func (e Endpoint) GuestView() Guest {
	g := e.Guest
	if !g.IsClone() {
		g.Address, g.Gateway = netip.PrefixFrom(e.Address, e.Subnet.Bits()), e.Gateway
		if e.DualStack() {
			g.Address6 = e.Prefix(IPv6)
		}
	}
	return g
}

// ChildLink is the device in a child's namespace that has the gateway's address.
func (e Endpoint) ChildLink() string {
	switch e.Mode.Wiring() {
	case ByTAP:
		return e.TAP.Name
	case ByDevice: // both ends of the veth that stands in for the borrowed device
		return "mkd" + e.Generation.String()[:11]
	}
	return e.IfName
}

// KernelArgument returns the ip= parameter that configures a Linux guest with one NIC
// (Documentation/admin-guide/nfs/nfsroot.rst). It is empty if the endpoint has no NIC.
func (e Endpoint) KernelArgument() string {
	g := e.GuestView()
	if !e.Mode.HasNIC() || !g.Address.IsValid() {
		return ""
	}
	arg := fmt.Sprintf("ip=%s::%s:%s:::off", g.Address.Addr(), g.Gateway, net.IP(net.CIDRMask(g.Address.Bits(), 32)))
	room := 2
	for _, server := range e.DNS.Nameservers {
		if a, err := netip.ParseAddr(server); err == nil && a.Is4() && room > 0 {
			arg += ":" + server
			room--
		}
	}
	return arg
}
