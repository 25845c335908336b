package trace

import (
	"golang.org/x/net/dns/dnsmessage"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// family has what differs between the versions of IP.
type family struct {
	endpoint.Family
	domain                         int    // of a socket
	etherType                      uint16 // in network order
	headerBytes, protocolAt, ttlAt uint32 // of an IP header without options
	echoRequest, echoReply         byte
	iptables, network              string // the program, and the name in package net
	record                         dnsmessage.Type
}

var (
	ipv4 = family{endpoint.IPv4, unix.AF_INET, 0x0008, 20, 9, 8, 8, 0, "iptables", "ip4", dnsmessage.TypeA}
	ipv6 = family{endpoint.IPv6, unix.AF_INET6, 0xdd86, 40, 6, 7, 128, 129, "ip6tables", "ip6", dnsmessage.TypeAAAA}
)

func (f flow) family() family {
	if f.From.Is6() {
		return ipv6
	}
	return ipv4
}

// number returns the protocol's number in the flow's packets.
func (f flow) number() uint8 {
	if f.Protocol == policy.ICMP {
		return nft.ICMP(f.family().Family)
	}
	return uint8(f.Protocol)
}
