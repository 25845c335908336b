package dhcp

import (
	"encoding/binary"
	"math"
	"net"
	"strings"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"mknet/spec/endpoint"
)

// request is a guest's message, with all that the worker needs for the reply.
type request struct {
	Message   []byte
	Guest     endpoint.Guest
	MTUBytes  int
	DNS       endpoint.DNS
	FormerDNS endpoint.DNS // before the last change
	IPv6      bool         // the message is one of DHCPv6
}

type reply struct {
	Message []byte // nil: stay silent
	Unicast bool   // the guest has its address already
}

// forever is the lease time, so that a guest keeps its address while mknetd is stopped.
const forever = math.MaxUint32

func (r request) reply() reply {
	if r.IPv6 {
		return r.reply6()
	}
	in, err := dhcpv4.FromBytes(r.Message)
	if err != nil || in.OpCode != dhcpv4.OpcodeBootRequest {
		return reply{}
	}
	address, server := net.IP(r.Guest.Address.Addr().AsSlice()), net.IP(r.Guest.Gateway.AsSlice())
	if chosen := in.ServerIdentifier(); chosen != nil && !chosen.Equal(server) {
		return reply{}
	}
	configured := in.ClientIPAddr.Equal(address)
	lease := append(r.settings(), dhcpv4.WithYourIP(address), dhcpv4.WithLeaseTime(forever))
	var content []dhcpv4.Modifier
	kind := dhcpv4.MessageTypeAck
	switch in.MessageType() {
	case dhcpv4.MessageTypeDiscover:
		kind, content = dhcpv4.MessageTypeOffer, lease
	case dhcpv4.MessageTypeRequest:
		if configured || in.RequestedIPAddress().Equal(address) {
			content = append(lease, dhcpv4.WithClientIP(in.ClientIPAddr))
		} else { // the guest's disk has a lease of an earlier endpoint
			kind = dhcpv4.MessageTypeNak
		}
	case dhcpv4.MessageTypeInform:
		content = r.settings()
	default:
		return reply{}
	}
	out, err := dhcpv4.NewReplyFromRequest(in, append(content, dhcpv4.WithMessageType(kind), dhcpv4.WithOption(dhcpv4.OptServerIdentifier(server)))...)
	if err != nil {
		return reply{}
	}
	// A client drops a reply that is too long. All accept 576 bytes, with IP and UDP headers.
	accepted, _ := in.MaxMessageSize()
	room := min(max(int(accepted), 576), r.MTUBytes) - 28
	for names := r.searchList(); len(out.ToBytes()) > room && len(names) > 0; { // the first names matter most
		out.DeleteOption(dhcpv4.OptionDNSDomainSearchList)
		if names = names[:len(names)-1]; len(names) > 0 {
			dhcpv4.WithDomainSearchList(names...)(out)
		}
	}
	return reply{out.ToBytes(), configured}
}

func (r request) settings() []dhcpv4.Modifier {
	all := []dhcpv4.Modifier{
		dhcpv4.WithNetmask(net.CIDRMask(r.Guest.Address.Bits(), 32)),
		dhcpv4.WithRouter(r.Guest.Gateway.AsSlice()),
		dhcpv4.WithGeneric(dhcpv4.OptionInterfaceMTU, binary.BigEndian.AppendUint16(nil, uint16(r.MTUBytes))),
	}
	var servers []net.IP
	for _, s := range r.DNS.Nameservers {
		if ip := net.ParseIP(s).To4(); ip != nil {
			servers = append(servers, ip)
		}
	}
	if len(servers) > 0 {
		all = append(all, dhcpv4.WithDNS(servers...))
	}
	if r.DNS.Domain != "" {
		all = append(all, dhcpv4.WithOption(dhcpv4.OptDomainName(r.DNS.Domain)))
	}
	if search := r.searchList(); len(search) > 0 {
		all = append(all, dhcpv4.WithDomainSearchList(search...))
	}
	return all
}

func (r request) searchList() (names []string) {
	for _, name := range r.DNS.Search {
		if name = strings.TrimSuffix(name, "."); name != "" { // the library would write an empty label
			names = append(names, name)
		}
	}
	return names
}
