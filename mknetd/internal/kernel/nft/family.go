package nft

import (
	"github.com/google/nftables"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nlio"
	"mknet/spec/endpoint"
)

// Offsets of the addresses in an IPv4 header, and in an IPv6 header.
const (
	Source, Destination   uint32 = 12, 16
	source6, destination6 uint32 = 8, 24
)

// pick returns the value for a family. The zero family is IPv4.
func pick[T any](f endpoint.Family, ipv4, ipv6 T) T {
	if f == endpoint.IPv6 {
		return ipv6
	}
	return ipv4
}

// SourceIn returns the offset of the source address in the family's header.
func SourceIn(f endpoint.Family) uint32 { return pick(f, Source, source6) }

// DestinationIn returns the offset of the destination address in the family's header.
func DestinationIn(f endpoint.Family) uint32 { return pick(f, Destination, destination6) }

// ICMP returns the protocol number of the family's ICMP.
func ICMP(f endpoint.Family) uint8 { return pick[uint8](f, unix.IPPROTO_ICMP, unix.IPPROTO_ICMPV6) }

// FamilyName returns "ip" or "ip6", as the nft program says.
func FamilyName(f endpoint.Family) string { return pick(f, "ip", "ip6") }

func tableIn(f endpoint.Family, name string) *nftables.Table {
	return &nftables.Table{Name: name, Family: pick(f, nftables.TableFamilyIPv4, nftables.TableFamilyIPv6)}
}

func (t Table) table() *nftables.Table { return tableIn(t.Family, t.Name) }

func (t Table) addressType() nftables.SetDatatype {
	return pick(t.Family, nftables.TypeIPAddr, nftables.TypeIP6Addr)
}

func request(f endpoint.Family, kind, flags int, attributes ...*nl.RtAttr) *nl.NetlinkRequest {
	return nlio.NetfilterRequestIn(pick[uint8](f, unix.NFPROTO_IPV4, unix.NFPROTO_IPV6), unix.NFNL_SUBSYS_NFTABLES, kind, flags, attributes...)
}
