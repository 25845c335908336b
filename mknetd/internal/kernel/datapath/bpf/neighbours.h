//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Neighbour discovery, RFC 4861. The host has permanent neighbours and gets none of these
 * packets, so an endpoint cannot fill its table, and no firewall needs an exception.
 */

#ifndef MKNET_NEIGHBOURS_H
#define MKNET_NEIGHBOURS_H

#include "family.h"
#include "maps.h"

/* A solicitation or an advertisement. */
struct neighbour {
	__u16 align;
	struct ethhdr eth;
	struct ipv6hdr ip;
	__u8 type, code;
	__u16 sum;
	__u8 flags, reserved[3];
	struct address target;
	__u8 option, words, mac[ETH_ALEN]; /* a solicitation need not have it */
};

#define NEIGHBOUR_BYTES (sizeof(struct neighbour) - 2)
#define OPTION_BYTES 8

/* advertise turns the solicitation f into the host's reply, and writes it into the packet. */
static __inline_always bool advertise(struct __sk_buff *skb, struct neighbour *f, const struct endpoint *ep)
{
	enum { ROUTER_SOLICITED_OVERRIDE = 0xe0, TARGET_MAC = 2, PAYLOAD = 32 };

	__builtin_memcpy(f->eth.dst, ep->pod_mac, ETH_ALEN);
	__builtin_memcpy(f->eth.src, ep->host_mac, ETH_ALEN);
	__builtin_memcpy(f->mac, ep->host_mac, ETH_ALEN);
	f->ip.start.payload = htons(PAYLOAD);
	f->ip.daddr = f->ip.saddr;
	f->ip.saddr = f->target;
	f->type = ICMP6_ADVERTISEMENT;
	f->code = f->sum = 0;
	f->flags = ROUTER_SOLICITED_OVERRIDE;
	f->option = TARGET_MAC;
	f->words = 1;

	__u64 sum = htons(PAYLOAD + IPPROTO_ICMPV6);
#pragma unroll
	for (__u32 at = 0; at < 2 * sizeof(struct address) + PAYLOAD; at += 4) {
		__u32 word;
		__builtin_memcpy(&word, (__u8 *)f + __builtin_offsetof(struct neighbour, ip.saddr) + at, 4);
		sum += word;
	}
#pragma unroll
	for (int i = 0; i < 4; i++)
		sum = (sum & 0xffff) + (sum >> 16);
	f->sum = ~sum;
	return !skb_change_tail(skb, NEIGHBOUR_BYTES, 0) && !skb_store_bytes(skb, 0, &f->eth, NEIGHBOUR_BYTES, 0);
}

/* icmp6_type returns the type of an ICMPv6 packet that has the header h at an offset, else 0. */
static __inline_always __u8 icmp6_type(struct __sk_buff *skb, __u32 at, const struct header *h)
{
	__u8 type = 0;

	if (h->ip.proto == IPPROTO_ICMP && !(h->ip.frag_off & htons(IP_OFFSET)))
		skb_load_bytes(skb, at + h->length, &type, 1); /* zero after an error */
	return type;
}

static __inline_always bool is_discovery(__u8 type)
{
	return type >= ICMP6_ROUTER_SOLICITATION && type <= ICMP6_REDIRECT;
}

#endif
