package hostdns

import (
	"io/fs"
	"net/netip"
	"strings"
)

// MaxServers is the number of servers that the resolver asks.
const MaxServers = 8

// ParseServer reads an address with or without a port.
func ParseServer(text string) (server netip.AddrPort, ok bool) {
	server, _ = netip.ParseAddrPort(text)
	if a, err := netip.ParseAddr(text); err == nil {
		server = netip.AddrPortFrom(a, 53)
	}
	a := server.Addr().Unmap()
	return netip.AddrPortFrom(a, server.Port()), a.IsValid() && server.Port() != 0 && !a.IsMulticast()
}

// Servers returns the valid servers of a list.
func Servers(texts []string) (servers []netip.AddrPort) {
	for _, text := range texts {
		if s, ok := ParseServer(text); ok && len(servers) < MaxServers {
			servers = append(servers, s)
		}
	}
	return servers
}

// OfHost returns the servers that the host itself asks, also local caches and IPv6 ones.
func OfHost(root fs.FS) []netip.AddrPort {
	text, _ := fs.ReadFile(root, files[0]) // a missing file names none
	return Servers(scan(string(text)).Nameservers)
}

// ClusterDomain returns the domain of Services, which kubelet puts into the search list of a pod.
func ClusterDomain(root fs.FS, outsidePod string) string {
	text, _ := fs.ReadFile(root, files[0]) // a missing file names none
	for _, search := range scan(strings.ToLower(string(text))).Search {
		if domain, found := strings.CutPrefix(search, "svc."); found {
			return strings.TrimSuffix(domain, ".")
		}
	}
	return outsidePod
}
