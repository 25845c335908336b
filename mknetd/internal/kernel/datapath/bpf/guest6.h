//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * IPv6 on the link of a guest with a NIC. The kernel remembers each neighbour that it replies to,
 * in a table that all namespaces share. So it must see only the endpoint's address: these
 * functions reply to the guest's other addresses themselves. They also translate a clone's address.
 */

#ifndef MKNET_GUEST6_H
#define MKNET_GUEST6_H

#include "padding.h"

/* The guest's address, and the endpoint's. They differ only for a clone, and are zero without IPv6. */
volatile const __be32 inner6[4] = {}, outer6[4] = {};

static __s64 (*sum_difference)(const void *from, __u32 from_size, const void *to, __u32 to_size, __u32 seed) = (void *)28;

enum { ACCEPT = 0 }; /* TC_ACT_OK: skips the first hop's policy */
enum { RECOMPUTE_SUM = 1 };
enum { HOP_BY_HOP = 0, ROUTING = 43, FRAGMENT = 44, OPTIONS = 60 };
enum { UNREACHABLE = 1, PING = 128, PONG, ASK_ROUTER = 133, TELL_ROUTER, ASK_NEIGHBOUR, TELL_NEIGHBOUR, REDIRECT };
enum { IS_ROUTER = 0x80, SOLICITED = 0x40, OVERRIDE = 0x20, BEYOND_SCOPE = 2, DHCP6_SERVER = 547 };

/* Offsets in an IPv6 header, and that of the header behind it in the frame. */
enum { SOURCE6 = 8, DESTINATION6 = 24, BODY6 = ETH_HLEN + 40 };

union ip6 {
	__be32 words[4];
	__be16 halves[8];
	__u8 bytes[16];
};

struct header6 {
	__be32 version;
	__be16 length;
	__u8 next, hops;
	union ip6 src, dst;
};

/* The start of a packet. The last 8 bytes may be any header. */
struct start {
	struct header6 ip;
	union {
		struct {
			__u8 type, code;
			__be16 sum;
			__u8 flags, unused[3];
		};
		__be16 ports[2];
	};
};

#define ADDRESS(a) ((union ip6){{a[0], a[1], a[2], a[3]}})
#define GATEWAY6 ((union ip6){.bytes = {0xfe, 0x80, [15] = 1}})

static __inline_always bool same(union ip6 a, union ip6 b)
{
	return !((a.words[0] ^ b.words[0]) | (a.words[1] ^ b.words[1]) | (a.words[2] ^ b.words[2]) | (a.words[3] ^ b.words[3]));
}

static __inline_always bool link_local(union ip6 a)
{
	return a.words[0] == GATEWAY6.words[0] && !a.words[1];
}

/* replace6 is replace for IPv6. flags has BPF_F_PSEUDO_HDR for an address of the outer header. */
static __inline_always bool replace6(struct __sk_buff *skb, __u32 at, __u32 sum_at, __u32 flags, union ip6 from, union ip6 to)
{
	union ip6 have;

	if (skb_load_bytes(skb, at, &have, sizeof(have)))
		return false;
	if (!same(have, from))
		return true;
	if (sum_at && l4_csum_replace(skb, sum_at, 0, sum_difference(&have, sizeof(have), &to, sizeof(to), 0), flags))
		return false;
	/* For a pseudo header the helper has changed a NIC's sum of the frame, so change it back. */
	return !skb_store_bytes(skb, at, &to, sizeof(to), !sum_at || flags & BPF_F_PSEUDO_HDR ? RECOMPUTE_SUM : 0);
}

static __inline_always bool translate6(struct __sk_buff *skb, __u8 next, bool outwards)
{
	union ip6 from = outwards ? ADDRESS(inner6) : ADDRESS(outer6), to = outwards ? ADDRESS(outer6) : ADDRESS(inner6);
	__u32 body = BODY6, sum_at = 0, flags = BPF_F_PSEUDO_HDR;
	__u8 h[4];

	if (same(from, to))
		return true;
#pragma unroll
	for (int i = 0; i < 4; i++) { /* the host drops longer chains */
		if (next != HOP_BY_HOP && next != ROUTING && next != FRAGMENT && next != OPTIONS)
			break;
		if (skb_load_bytes(skb, body, h, sizeof(h)))
			return false;
		if (next == FRAGMENT && (h[2] || h[3] >> 3)) /* only the first fragment has the transport header */
			break;
		body += next == FRAGMENT ? 8 : 8 + 8 * h[1];
		next = h[0];
	}
	switch (next) {
	case IPPROTO_TCP:
		sum_at = body + 16;
		break;
	case IPPROTO_UDP:
	case IPPROTO_UDPLITE:
		flags |= BPF_F_MARK_MANGLED_0;
		/* fall through */
	case IPPROTO_DCCP:
		sum_at = body + 6;
		break;
	case IPPROTO_ICMPV6:
		sum_at = body + 2;
		if (skb_load_bytes(skb, body, h, 1))
			return false;
		/* An error quotes a packet that went the other way. */
		if (h[0] < PING && !replace6(skb, body + 8 + (outwards ? DESTINATION6 : SOURCE6), sum_at, 0, from, to))
			return false;
	}
	return replace6(skb, ETH_HLEN + (outwards ? SOURCE6 : DESTINATION6), sum_at, flags, from, to);
}

/* rewrite replaces the packet by an ICMPv6 message of size bytes, which begins with m. */
static __inline_always bool rewrite(struct __sk_buff *skb, struct start *m, __u32 size, union ip6 src, union ip6 dst)
{
	m->ip = (struct header6){0x60, htons(size - sizeof(m->ip)), IPPROTO_ICMPV6, 255, src, dst};
	__u32 sum = sum_difference(NULL, 0, &m->ip.src, size - SOURCE6, m->ip.length + htons(IPPROTO_ICMPV6));
	sum = (sum & 0xffff) + (sum >> 16);
	m->sum = ~(sum + (sum >> 16));
	return !skb_change_tail(skb, ETH_HLEN + size, 0) && !skb_store_bytes(skb, ETH_HLEN, m, size, RECOMPUTE_SUM);
}

/* advertise replaces the packet by a neighbour advertisement. */
static __inline_always bool advertise(struct __sk_buff *skb, union ip6 target, union ip6 dst, const volatile __u8 *mac, __u8 flags)
{
	struct {
		struct start start;
		union ip6 target;
		__u8 option[8];
	} m = {{.type = TELL_NEIGHBOUR, .flags = flags}, target, {2, 1, mac[0], mac[1], mac[2], mac[3], mac[4], mac[5]}};

	return rewrite(skb, &m.start, sizeof(m), target, dst);
}

/* send_back sends a copy of the frame to the guest. */
static __inline_always void send_back(struct __sk_buff *skb, const __u8 *mac)
{
	__u8 both[2 * ETH_ALEN];

#pragma unroll
	for (int i = 0; i < ETH_ALEN; i++) {
		both[i] = mac[i];
		both[ETH_ALEN + i] = gateway_mac[i];
	}
	if (!skb_store_bytes(skb, 0, both, sizeof(both), 0))
		clone_redirect(skb, skb->ifindex, 0);
}

/*
 * neighbour_message names the gateway for every other address, as arp_from_guest does. The kernel
 * gets an advertisement of the endpoint's address, and learns the guest's MAC address.
 */
static __inline_always int neighbour_message(struct __sk_buff *skb, const struct start *p, const __u8 *mac)
{
	union ip6 target;

	if (skb_load_bytes(skb, BODY6 + 8, &target, sizeof(target)))
		return DROP;
	bool own = same(target, ADDRESS(inner6));
	if (p->type == ASK_NEIGHBOUR) {
		bool probe = same(p->ip.src, (union ip6){}); /* for a duplicate of its own address */
		if (own || probe || (link_local(target) && !same(target, GATEWAY6)))
			return DROP;
		if (advertise(skb, target, p->ip.src, gateway_mac, IS_ROUTER | SOLICITED | OVERRIDE))
			send_back(skb, mac);
	} else if (!own) {
		return DROP;
	}
	return advertise(skb, ADDRESS(outer6), GATEWAY6, mac, OVERRIDE | (own ? p->flags & SOLICITED : 0)) ? ACCEPT : DROP;
}

/* to_daemon readdresses a packet for mknetd's sockets, so that they need no multicast group. */
static __inline_always int to_daemon(struct __sk_buff *skb, const struct start *p, __u32 sum_at, __u32 flags, union ip6 src)
{
	flags |= BPF_F_PSEUDO_HDR;
	return replace6(skb, ETH_HLEN + SOURCE6, sum_at, flags, p->ip.src, src) && replace6(skb, ETH_HLEN + DESTINATION6, sum_at, flags, p->ip.dst, GATEWAY6) ? ACCEPT : DROP;
}

/* from_link_local serves DHCPv6 and a ping of the gateway. A guest without an address must fail at once. */
static __inline_always int from_link_local(struct __sk_buff *skb, const struct start *p, const __u8 *mac)
{
	if (p->ip.next == IPPROTO_UDP && p->ports[1] == htons(DHCP6_SERVER)) {
		union ip6 src = p->ip.src; /* its zeros carry the MAC address, for dhcp_to_guest */
		__builtin_memcpy(&src.bytes[2], mac, ETH_ALEN);
		return to_daemon(skb, p, BODY6 + 6, BPF_F_MARK_MANGLED_0, src);
	}
	if (p->ip.next == IPPROTO_ICMPV6 && p->type != PING)
		return DROP;
	if (p->ip.next == IPPROTO_ICMPV6 && same(p->ip.dst, GATEWAY6)) {
		union ip6 swapped[2] = {p->ip.dst, p->ip.src};
		__u8 type = PONG;
		if (!l4_csum_replace(skb, BODY6 + 2, PING, PONG, 2) && !skb_store_bytes(skb, BODY6, &type, 1, 0) && !skb_store_bytes(skb, ETH_HLEN + SOURCE6, swapped, sizeof(swapped), 0))
			send_back(skb, mac);
	} else if (p->ip.dst.bytes[0] != 0xff) {
		struct start m[2] = {{.type = UNREACHABLE, .code = BEYOND_SCOPE}, *p};
		if (rewrite(skb, m, sizeof(m), GATEWAY6, p->ip.src))
			send_back(skb, mac);
	}
	return DROP;
}

static __inline_always int from_guest6(struct __sk_buff *skb)
{
	__u8 mac[ETH_ALEN];
	struct start p;

	if (same(ADDRESS(outer6), (union ip6){}) || !cut_padding(skb, ETH_HLEN, true) || skb_load_bytes(skb, ETH_ALEN, mac, ETH_ALEN) ||
	    skb_load_bytes(skb, ETH_HLEN, &p, sizeof(p)))
		return DROP;
	/* The guest learns gateway_mac, but the VMM may have given the TAP another address. */
	if (skb->pkt_type != TO_HOST)
		change_type(skb, TO_HOST);
	if (p.ip.next == IPPROTO_ICMPV6) {
		switch (p.type) {
		case ASK_ROUTER:
			return to_daemon(skb, &p, BODY6 + 2, 0, ADDRESS(outer6));
		case ASK_NEIGHBOUR:
		case TELL_NEIGHBOUR:
			return neighbour_message(skb, &p, mac);
		case TELL_ROUTER:
		case REDIRECT:
			return DROP;
		}
	}
	if (link_local(p.ip.src))
		return from_link_local(skb, &p, mac);
	/* The namespace would send it back to this link, and ask for the neighbour. */
	if (link_local(p.ip.dst) && !same(p.ip.dst, GATEWAY6))
		return DROP;
	return same(p.ip.src, ADDRESS(inner6)) && p.ip.dst.bytes[0] != 0xff && translate6(skb, p.ip.next, true) ? NEXT : DROP;
}

/*
 * mknetd sends a DHCPv6 reply to the request's source with ff02 in place of fe80, because the kernel
 * needs no neighbour for a multicast address. dhcp_to_guest restores both addresses of the client.
 */
static __inline_always bool dhcp_to_guest(struct __sk_buff *skb, const struct start *p)
{
	union ip6 client = {{GATEWAY6.words[0], 0, p->ip.dst.words[2], p->ip.dst.words[3]}};

	return !skb_store_bytes(skb, 0, &p->ip.dst.bytes[2], ETH_ALEN, 0) &&
	       replace6(skb, ETH_HLEN + DESTINATION6, BODY6 + 6, BPF_F_PSEUDO_HDR | BPF_F_MARK_MANGLED_0, p->ip.dst, client);
}

/* solicit_clone makes the kernel's solicitation ask for the inner address, in that address's group. */
static __inline_always bool solicit_clone(struct __sk_buff *skb, const struct start *p)
{
	union ip6 group = {.bytes = {0xff, 2, [11] = 1}};

	group.words[3] = inner6[3] | 0xff;
	if (!replace6(skb, BODY6 + 8, BODY6 + 2, 0, ADDRESS(outer6), ADDRESS(inner6)))
		return false;
	return p->ip.dst.bytes[0] != 0xff ||
	       (!skb_store_bytes(skb, 2, &group.words[3], 4, 0) && replace6(skb, ETH_HLEN + DESTINATION6, BODY6 + 2, BPF_F_PSEUDO_HDR, p->ip.dst, group));
}

static __inline_always int to_guest6(struct __sk_buff *skb)
{
	struct start p;

	if (skb_load_bytes(skb, ETH_HLEN, &p, sizeof(p)))
		return DROP;
	if (p.ip.next == IPPROTO_UDP && p.ports[0] == htons(DHCP6_SERVER) && p.ip.dst.halves[0] == htons(0xff02))
		return dhcp_to_guest(skb, &p) ? NEXT : DROP;
	if (p.ip.next == IPPROTO_ICMPV6 && p.type == ASK_NEIGHBOUR && !solicit_clone(skb, &p))
		return DROP;
	return translate6(skb, p.ip.next, false) ? NEXT : DROP;
}

#endif
