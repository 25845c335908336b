package dhcp

import (
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv6"
	"github.com/insomniacslk/dhcp/iana"
	"github.com/mdlayher/ndp"

	"mknet/spec/endpoint"
)

const (
	forever6       = forever * time.Second
	routerLifetime = 9000 * time.Second // the longest of RFC 4861
	maxReply6Bytes = endpoint.MinMTU6 - 48
)

// advertisement returns a router advertisement (RFC 4861). It has no prefix, because the guest
// must not choose its address. It has no MAC address either: the guest asks for that, and so
// tells its own. Linux keeps the route to ::/0 when the router's lifetime has ended.
func (r request) advertisement() ([]byte, error) {
	ra := &ndp.RouterAdvertisement{
		ManagedConfiguration: true, OtherConfiguration: true, RouterLifetime: routerLifetime,
		Options: []ndp.Option{ndp.NewMTU(uint32(r.MTUBytes)), &ndp.RouteInformation{Prefix: netip.IPv6Unspecified(), RouteLifetime: ndp.Infinity}},
	}
	servers := servers6(r.DNS)
	if len(servers) > 0 {
		ra.Options = append(ra.Options, &ndp.RecursiveDNSServer{Lifetime: ndp.Infinity, Servers: servers})
	}
	// A guest keeps a server until it is withdrawn with lifetime 0 (RFC 8106, section 5.1).
	withdrawn := slices.DeleteFunc(servers6(r.FormerDNS), func(a netip.Addr) bool { return slices.Contains(servers, a) })
	if len(withdrawn) > 0 {
		ra.Options = append(ra.Options, &ndp.RecursiveDNSServer{Servers: withdrawn})
	}
	return ndp.MarshalMessage(ra)
}

func servers6(dns endpoint.DNS) (all []netip.Addr) {
	const most = 8 // the library cannot write a long option
	for _, s := range dns.Nameservers {
		if a, err := netip.ParseAddr(s); err == nil && a.Unmap().Is6() && len(all) < most {
			all = append(all, a.WithZone(""))
		}
	}
	return all
}

// reply6 replies to a message of DHCPv6 (RFC 8415).
func (r request) reply6() reply {
	in, err := dhcpv6.MessageFromBytes(r.Message)
	if err != nil {
		return reply{}
	}
	server, client := &dhcpv6.DUIDLL{HWType: iana.HWTypeEthernet, LinkLayerAddr: r.Guest.GatewayMAC[:]}, in.Options.ClientID()
	if chosen := in.Options.ServerID(); chosen != nil && !chosen.Equal(server) || client == nil && in.Type() != dhcpv6.MessageTypeInformationRequest {
		return reply{}
	}
	out := &dhcpv6.Message{MessageType: dhcpv6.MessageTypeReply, TransactionID: in.TransactionID}
	out.AddOption(dhcpv6.OptServerID(server))
	if client != nil {
		out.AddOption(dhcpv6.OptClientID(client))
	}
	switch in.Type() {
	case dhcpv6.MessageTypeSolicit:
		if in.GetOneOption(dhcpv6.OptionRapidCommit) != nil {
			dhcpv6.WithRapidCommit(out)
		} else { // with the highest preference the client waits for no other server
			out.MessageType = dhcpv6.MessageTypeAdvertise
			out.AddOption(&dhcpv6.OptionGeneric{OptionCode: dhcpv6.OptionPreference, OptionData: []byte{255}})
		}
		r.lease6(in, out)
	case dhcpv6.MessageTypeRequest, dhcpv6.MessageTypeRenew, dhcpv6.MessageTypeRebind:
		r.lease6(in, out)
	case dhcpv6.MessageTypeConfirm:
		status := iana.StatusSuccess
		for _, ia := range in.Options.IANA() {
			if len(r.stale(ia)) > 0 {
				status = iana.StatusNotOnLink
			}
		}
		out.AddOption(&dhcpv6.OptStatusCode{StatusCode: status})
	case dhcpv6.MessageTypeRelease, dhcpv6.MessageTypeDecline:
		out.AddOption(&dhcpv6.OptStatusCode{StatusCode: iana.StatusSuccess})
	case dhcpv6.MessageTypeInformationRequest:
	default:
		return reply{}
	}
	var servers []net.IP
	for _, a := range servers6(r.DNS) {
		servers = append(servers, a.AsSlice())
	}
	if len(servers) > 0 {
		dhcpv6.WithDNS(servers...)(out)
	}
	for names := r.searchList(); len(names) > 0; names = names[:len(names)-1] { // the first names matter most
		if dhcpv6.WithDomainSearchList(names...)(out); len(out.ToBytes()) <= maxReply6Bytes {
			break
		}
		out.Options.Del(dhcpv6.OptionDomainSearchList)
	}
	if message := out.ToBytes(); len(message) <= maxReply6Bytes {
		return reply{Message: message}
	}
	return reply{}
}

// lease6 gives the address to the client's first association, and refuses all others.
func (r request) lease6(in, out *dhcpv6.Message) {
	for i, asked := range in.Options.IANA() {
		ia := &dhcpv6.OptIANA{IaId: asked.IaId, T1: forever6, T2: forever6}
		if i == 0 {
			ia.Options.Add(&dhcpv6.OptIAAddress{IPv6Addr: r.Guest.Address6.Addr().AsSlice(), PreferredLifetime: forever6, ValidLifetime: forever6})
		} else {
			ia.Options.Add(&dhcpv6.OptStatusCode{StatusCode: iana.StatusNoAddrsAvail})
		}
		if in.Type() == dhcpv6.MessageTypeRenew || in.Type() == dhcpv6.MessageTypeRebind {
			for _, old := range r.stale(asked) {
				ia.Options.Add(&dhcpv6.OptIAAddress{IPv6Addr: old}) // its lifetime ends
			}
		}
		out.AddOption(ia)
	}
	for _, asked := range in.Options.IAPD() {
		ia := &dhcpv6.OptIAPD{IaId: asked.IaId}
		ia.Options.Add(&dhcpv6.OptStatusCode{StatusCode: iana.StatusNoPrefixAvail})
		out.AddOption(ia)
	}
}

// stale returns the addresses that the guest's disk has from earlier endpoints.
func (r request) stale(ia *dhcpv6.OptIANA) (all []net.IP) {
	for _, a := range ia.Options.Addresses() {
		if !a.IPv6Addr.Equal(r.Guest.Address6.Addr().AsSlice()) {
			all = append(all, a.IPv6Addr)
		}
	}
	return all
}
