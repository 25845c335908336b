//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * A child's namespace has the gateway's address, and its VMM or shim may listen there. The host
 * never sees packets between child and namespace, so first_hop judges them, on the child's link.
 * It sends DNS queries and packets to reject on to the host, as from_container does.
 */

#ifndef MKNET_FIRST_HOP_H
#define MKNET_FIRST_HOP_H

#include "maps.h"
#include "neighbours.h"
#include "packet.h"
#include "padding.h"

/*
 * The indexes of links repeat in each namespace. So each link has a stub of its own, which
 * writes these to skb->cb (links/hop_linux.go). Stubs outlive a build: never change the numbers.
 */
enum hop {
	HOP_ADDRESS = 0,  /* of the endpoint */
	HOP_UPLINK = 1,   /* index of the link to the host */
	HOP_TO_CHILD = 2, /* 0: the child sends */
	HOP_ETHERNET = 3, /* length of the Ethernet header; 0 on a TUN */
};

/* The kernel's struct bpf_fib_lookup. */
struct route_query {
	__u8 family, proto;
	__be16 sport, dport;
	__u16 length;
	__u32 ifindex, tos;
	__be32 saddr[4], daddr[4];
	__u32 result[4];
};

static long (*fib_lookup)(void *ctx, struct route_query *q, int size, __u32 flags) = (void *)69;
static long (*skb_change_head)(struct __sk_buff *skb, __u32 len, __u64 flags) = (void *)43;

/* forwarded returns true if the namespace will not take the packet itself. */
static __inline_always bool forwarded(struct __sk_buff *skb, __u32 at, const struct iphdr *ip)
{
	enum { INET = 2, INET6 = 10, FOUND = 0, NO_NEIGHBOUR = 7, TOO_LONG = 8 }; /* AF_*, BPF_FIB_LKUP_RET_* */
	struct route_query q = {.family = INET, .ifindex = skb->ifindex, .saddr = {ip->saddr}, .daddr = {ip->daddr}};
	__u8 first = ip->daddr;

	if (ipv6) {
		q.family = INET6;
		if (skb_load_bytes(skb, at + SOURCE_AT, q.saddr, sizeof(q.saddr)) || skb_load_bytes(skb, at + DESTINATION_AT, q.daddr, sizeof(q.daddr)))
			return false;
	} else if (!first || first >= 224) { /* the kernel takes these without asking for a route */
		return false;
	}
	long way = fib_lookup(skb, &q, sizeof(q), 0);
	return way == FOUND || way == NO_NEIGHBOUR || way == TOO_LONG;
}

enum { HOP_FREE, HOP_JUDGED, HOP_FORGED };

#define DHCP_SERVER (ipv6 ? 547 : 67)
#define DHCP_CLIENT (ipv6 ? 546 : 68)

/* to_gateway is true if the packet goes to the gateway of the endpoint with this key. */
static __inline_always bool to_gateway(struct __sk_buff *skb, __u32 at, __be32 addr)
{
	struct endpoint *ep = map_lookup(&endpoints, &addr);
	struct address to, gateway = {{__builtin_bswap32(0xfe800000), 0, 0, __builtin_bswap32(1)}};

	if (!ep || !address_at(skb, at + DESTINATION_AT, &to))
		return false;
	return ipv6 ? same_address(&to, &gateway) : to.w[3] == ep->gateway;
}

/* finds_gateway is true for the ICMPv6 types that do the work of ARP. */
static __inline_always bool finds_gateway(__u8 type)
{
	return type == ICMP6_ROUTER_SOLICITATION || type == ICMP6_SOLICITATION || type == ICMP6_ADVERTISEMENT || type == ICMP6_LISTENER_REPORT;
}

/*
 * hop_kind sorts a packet. Free are those that the host judges, DHCP, neighbour discovery, a ping
 * of the gateway, and the namespace's ICMP replies and errors.
 */
__noinline int hop_kind(struct __sk_buff *skb)
{
	__be32 addr = skb->cb[HOP_ADDRESS];
	__u32 at = skb->cb[HOP_ETHERNET];
	bool to_child = skb->cb[HOP_TO_CHILD];
	__be16 ports[2] = {};
	struct header h;

	if (to_child && skb->ingress_ifindex == skb->cb[HOP_UPLINK])
		return HOP_FREE;
	if ((!to_child && !cut_padding(skb, at, ipv6)) || !header_at(skb, at, &h))
		return HOP_FORGED;
	if (!to_child && forwarded(skb, at, &h.ip))
		return HOP_FREE;
	/* Further fragments are of no use without the first. */
	bool further = h.ip.frag_off & htons(IP_OFFSET), icmp = h.ip.proto == IPPROTO_ICMP;
	if (!further)
		skb_load_bytes(skb, at + h.length, ports, sizeof(ports)); /* zero after an error */
	bool echo = icmp_type(ports[0]) == ICMP_ECHO;
	if (at && h.ip.proto == IPPROTO_UDP && ports[1] == htons(to_child ? DHCP_CLIENT : DHCP_SERVER))
		return HOP_FREE;
	if (to_child)
		return icmp && !echo ? HOP_FREE : HOP_JUDGED;
	bool ping = icmp && (echo || further) && to_gateway(skb, at, addr);
	if (ipv6 && (ping || (at && icmp && finds_gateway(ports[0])))) /* their source is link-local */
		return HOP_FREE;
	if (key_at(skb, at + SOURCE_AT) != addr)
		return HOP_FORGED;
	return ping ? HOP_FREE : HOP_JUDGED;
}

/* hop_to_host sends a child's packet to the host, although the namespace has its destination. */
__noinline int hop_to_host(struct __sk_buff *skb)
{
	__be32 addr = skb->cb[HOP_ADDRESS];
	struct endpoint *ep = map_lookup(&endpoints, &addr);
	struct ethhdr eth = {.proto = ETHER_TYPE};

	if (!ep)
		return DROP;
	__builtin_memcpy(eth.dst, ep->host_mac, ETH_ALEN);
	__builtin_memcpy(eth.src, ep->pod_mac, ETH_ALEN);
	if (!skb->cb[HOP_ETHERNET] && skb_change_head(skb, ETH_HLEN, 0))
		return DROP;
	return skb_store_bytes(skb, 0, &eth, sizeof(eth), 0) ? DROP : redirect(skb->cb[HOP_UPLINK], 0);
}

#endif
