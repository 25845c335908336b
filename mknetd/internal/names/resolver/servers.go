package resolver

import (
	"net"
	"net/netip"
	"os"
	"strconv"

	"mknet/internal/linux/hostdns"
)

// servers returns the configured servers, or else those that the host has now.
func (p *parent) servers() []netip.AddrPort {
	list := p.Servers
	if len(list) == 0 {
		// A program that rewrites the file leaves it empty for a moment.
		if list = hostdns.OfHost(os.DirFS("/")); len(list) == 0 && p.child != nil {
			return p.child.servers
		}
	}
	if len(list) == 0 {
		return []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:53")} // as resolv.conf(5) says
	}
	numbered := make([]netip.AddrPort, len(list))
	for i, s := range list {
		if numbered[i] = s; s.Addr().Zone() == "" {
			continue
		}
		if link, err := net.InterfaceByName(s.Addr().Zone()); err == nil {
			numbered[i] = netip.AddrPortFrom(s.Addr().WithZone(strconv.Itoa(link.Index)), s.Port())
		}
	}
	return numbered
}
