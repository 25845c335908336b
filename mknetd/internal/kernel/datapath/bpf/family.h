//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Reads the network header of either family. The daemon loads all programs once for each family
 * that is on, see ipv6.go. An endpoint's key is its IPv4 address in both.
 */

#ifndef MKNET_FAMILY_H
#define MKNET_FAMILY_H

#include "kernel.h"

/* The family of all packets that this load sees. The verifier removes the other one's code. */
volatile const __u8 ipv6 = 0;

#define ETHER_TYPE (ipv6 ? htons(ETH_P_IPV6) : htons(ETH_P_IP))

/* Offsets of the addresses in the network header. */
#define SOURCE_AT (ipv6 ? 8 : 12)
#define DESTINATION_AT (ipv6 ? 24 : 16)

/* IPv6 address of an endpoint -> its key. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct address);
	__type(value, __be32);
} endpoints6 SEC(".maps");

static __inline_always struct address mapped(__be32 a)
{
	return (struct address){{0, 0, 0xffff0000, a}};
}

static __inline_always bool same_address(const volatile struct address *a, const struct address *b)
{
	return !((a->w[0] ^ b->w[0]) | (a->w[1] ^ b->w[1]) | (a->w[2] ^ b->w[2]) | (a->w[3] ^ b->w[3]));
}

/* address_at reads the address at an offset. */
static __inline_always bool address_at(struct __sk_buff *skb, __u32 at, struct address *a)
{
	*a = mapped(0);
	if (ipv6)
		return !skb_load_bytes(skb, at, a, sizeof(*a));
	return !skb_load_bytes(skb, at, &a->w[3], 4);
}

/* key_of returns the key of the endpoint that has this IPv6 address, or 0. */
static __inline_always __be32 key_of(const struct address *a)
{
	__be32 *key = map_lookup(&endpoints6, a);

	return key ? *key : 0;
}

/* key_at returns the IPv4 address at an offset, or key_of the IPv6 address; 0 if it is unreadable. */
__noinline __be32 key_at(struct __sk_buff *skb, __u32 at)
{
	struct address a;

	if (!address_at(skb, at, &a))
		return 0;
	return ipv6 ? key_of(&a) : a.w[3];
}

/* same_at is true if the packet has the same address at both offsets. */
__noinline int same_at(struct __sk_buff *skb, __u32 one, __u32 other)
{
	struct address a, b;

	return address_at(skb, one, &a) && address_at(skb, other, &b) && same_address(&a, &b);
}

/* A network header, with the field values of IPv4. The protocol of ICMPv6 is IPPROTO_ICMP. */
struct header {
	struct iphdr ip;
	__u16 length; /* with options or extension headers */
	bool in_parts; /* IPv6: it has a fragment header */
};

/* Extension headers, RFC 8200. */
enum { HOP_BY_HOP = 0, ROUTING = 43, FRAGMENT = 44, IPSEC_AH = 51, OPTIONS = 60, MAX_EXTENSIONS = 4 };

static __inline_always bool is_extension(__u8 next)
{
	return next == HOP_BY_HOP || next == ROUTING || next == FRAGMENT || next == OPTIONS;
}

/*
 * header6 fills h without the addresses. It refuses routing headers, which change the destination
 * after the verdict, and a second fragment header. AH is a protocol for
 * rules, but reassembly looks behind it, so no extension may follow.
 */
__noinline int header6(struct __sk_buff *skb, __u32 at, struct header *h)
{
	struct ipv6_start ip;
	struct {
		__u8 next, words;
		__be16 offset, id[2];
	} e;

	if (!h || skb_load_bytes(skb, at, &ip, sizeof(ip)) || ip.version >> 4 != 6)
		return false;
	__u32 length = sizeof(struct ipv6hdr), total = ntohs(ip.payload) + length;
	__u8 next = ip.next;
	h->ip.tot_len = ip.payload && total <= 0xffff ? htons(total) : 0;
#pragma unroll /* Linux 6.1 refuses the loop */
	for (int i = 0; i < MAX_EXTENSIONS; i++) {
		if (likely(!is_extension(next)))
			break;
		if (next == ROUTING || (h->in_parts && next == FRAGMENT) || skb_load_bytes(skb, at + length, &e, sizeof(e)))
			return false;
		if (next == FRAGMENT) {
			__u16 offset = ntohs(e.offset);
			h->ip.frag_off = htons(offset >> 3 | (offset & 1) * IP_MF);
			h->ip.id = e.id[0] ^ e.id[1];
			h->in_parts = true;
			e.words = 0;
		}
		length += e.words * 8 + 8;
		next = e.next;
		if (h->ip.frag_off & htons(IP_OFFSET))
			break;
	}
	h->length = length;
	h->ip.proto = next == IPPROTO_ICMPV6 ? IPPROTO_ICMP : next;
	if (h->ip.frag_off & htons(IP_OFFSET))
		return next != IPPROTO_ICMP;
	if (unlikely(next == IPSEC_AH))
		return !skb_load_bytes(skb, at + length, &e.next, 1) && !is_extension(e.next) && e.next != IPSEC_AH;
	return next != IPPROTO_ICMP && !is_extension(next);
}

/* header_at reads the header at an offset. For IPv6 its addresses stay 0. */
static __inline_always bool header_at(struct __sk_buff *skb, __u32 at, struct header *h)
{
	if (ipv6) {
		__builtin_memset(h, 0, sizeof(*h));
		return header6(skb, at, h);
	}
	if (skb_load_bytes(skb, at, &h->ip, sizeof(h->ip)) || h->ip.version != 4 || h->ip.ihl < 5)
		return false;
	h->length = h->ip.ihl * 4;
	return true;
}

/* keyed_header is like header_at, with the addresses as key_at gives them. */
static __inline_always bool keyed_header(struct __sk_buff *skb, __u32 at, struct header *h)
{
	if (!header_at(skb, at, h))
		return false;
	if (ipv6) {
		h->ip.saddr = key_at(skb, at + __builtin_offsetof(struct ipv6hdr, saddr));
		h->ip.daddr = key_at(skb, at + __builtin_offsetof(struct ipv6hdr, daddr));
	}
	return true;
}

/*
 * linear returns the network header of a frame, or NULL if it has fewer bytes. Helpers that
 * change the packet make the pointer invalid.
 */
static __inline_always void *linear(struct __sk_buff *skb, __u32 bytes)
{
	const __u32 need = ETH_HLEN + bytes;
	void *data = (void *)(long)skb->data, *end = (void *)(long)skb->data_end;

	if (unlikely(data + need > end)) {
		/* The header of a non-linear packet may be in its fragments. */
		if (skb_pull_data(skb, need))
			return NULL;
		data = (void *)(long)skb->data;
		end = (void *)(long)skb->data_end;
		if (data + need > end)
			return NULL;
	}
	return data + ETH_HLEN;
}

/* ipv4 returns the IPv4 header of a frame, or NULL if it is missing or malformed. */
static __inline_always struct iphdr *ipv4(struct __sk_buff *skb)
{
	struct iphdr *ip = linear(skb, sizeof(*ip));

	return likely(ip && ip->version == 4 && ip->ihl >= 5) ? ip : NULL;
}

/* ip6 is like ipv4. */
static __inline_always struct ipv6hdr *ip6(struct __sk_buff *skb)
{
	struct ipv6hdr *ip = linear(skb, sizeof(*ip));

	return likely(ip && ip->start.version >> 4 == 6) ? ip : NULL;
}

/* frame_header is a faster header_at for programs on links. It leaves out the addresses. */
static __inline_always bool frame_header(struct __sk_buff *skb, struct header *h)
{
	if (ipv6) {
		__builtin_memset(h, 0, sizeof(*h));
		return header6(skb, ETH_HLEN, h);
	}
	struct iphdr *ip = ipv4(skb);
	if (unlikely(!ip))
		return false;
	h->ip.proto = ip->proto;
	h->ip.frag_off = ip->frag_off;
	h->length = ip->ihl * 4;
	return true;
}

/* fragment returns true for every fragment, the first included. */
static __inline_always bool fragment(const struct iphdr *ip)
{
	return ip->frag_off & htons(IP_MF | IP_OFFSET);
}

/* ICMP types, RFC 792. */
enum {
	ICMP_ECHOREPLY = 0,
	ICMP_DEST_UNREACH = 3,
	ICMP_SOURCE_QUENCH = 4,
	ICMP_REDIRECT = 5,
	ICMP_ECHO = 8,
	ICMP_TIME_EXCEEDED = 11,
	ICMP_PARAMETERPROB = 12,
	ICMP_TIMESTAMP = 13,
	ICMP_TIMESTAMPREPLY = 14,
	ICMP_UNKNOWN = 255,
};

/* ICMPv6 types, RFC 4443, 4861 and 3810. */
enum {
	ICMP6_LAST_ERROR = 4,
	ICMP6_ECHO = 128,
	ICMP6_ECHOREPLY = 129,
	ICMP6_ROUTER_SOLICITATION = 133,
	ICMP6_SOLICITATION = 135,
	ICMP6_ADVERTISEMENT = 136,
	ICMP6_REDIRECT = 137,
	ICMP6_LISTENER_REPORT = 143,
};

/* icmp_type returns the ICMPv4 type that policy treats in the same way. */
static __inline_always __u8 icmp_type(__u8 type)
{
	if (!ipv6)
		return type;
	if (type == ICMP6_ECHO || type == ICMP6_ECHOREPLY)
		return type == ICMP6_ECHO ? ICMP_ECHO : ICMP_ECHOREPLY;
	return type && type <= ICMP6_LAST_ERROR ? ICMP_DEST_UNREACH : ICMP_UNKNOWN;
}

/*
 * routable is false for destinations that are multicast, link-local, or in ::/8 except NAT64.
 * It is also false for 100::/32. The resolver's maps use ::ffff:0:0/96 and 100::/64 as keys.
 */
static __inline_always bool routable(const struct address *a)
{
	__u32 first = __builtin_bswap32(a->w[0]);

	return first == 0x0064ff9b || (first > 0x01000000 && first < 0xff000000 && first >> 22 != 0xfe80 >> 6);
}

#endif
