//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Makes sure that the packet which leaves has the addresses and ports that policy and
 * firewall have judged. The kernel finishes some work after the verdict, and a sender with
 * raw packets controls that work:
 *
 *   shared pages    the sender can still write to the pages of sendfile
 *   source routes   the host or the next hop takes the destination from an IP option
 *   segmentation    a virtio-net header can put a tunnel's inner header on the ports
 *   checksums       a virtio-net header says where the uplink writes the checksum
 */

#ifndef MKNET_SETTLE_H
#define MKNET_SETTLE_H

#include "marks.h"
#include "neighbours.h"
#include "packet.h"
#include "padding.h"

static long (*l4_csum_replace)(struct __sk_buff *skb, __u32 at, __u64 from, __u64 to, __u64 flags) = (void *)11;
static long (*clone_redirect)(struct __sk_buff *skb, __u32 ifindex, __u64 flags) = (void *)13;
static long (*skb_adjust_room)(struct __sk_buff *skb, int bytes, __u32 mode, __u64 flags) = (void *)50;

#define EINVAL 22
#define ENOTSUPP 524
#define AF_INET 2
#define AF_INET6 10

/* The first fields of the kernel's struct bpf_sock. */
struct bpf_sock {
	__u32 bound_dev_if, family;
};

/* judged_bytes returns how many bytes at the start of the frame can decide a verdict. */
static __inline_always __u32 judged_bytes(const struct header *h)
{
	__u32 at = ETH_HLEN + h->length;

	/* An ICMP error quotes an IP header and 8 bytes. Any fragment may hold a part of that. */
	if (h->ip.proto == IPPROTO_ICMP || fragment(&h->ip))
		return at + 8 + MAX_QUOTED + 8;
	if (h->ip.proto == IPPROTO_TCP)
		return at + 16;
	return at + (has_ports(h->ip.proto) ? 4 : 0);
}

/* has_options is also true for extension headers. */
static __inline_always bool has_options(const struct header *h)
{
	return h->length > (ipv6 ? sizeof(struct ipv6hdr) : sizeof(struct iphdr));
}

/* source_routed is true if the IP options, which end at the offset end, name a route. */
__noinline int source_routed(struct __sk_buff *skb, __u32 end)
{
	enum { END = 0, NOTHING = 1, LOOSE = 131, STRICT = 137 }; /* RFC 791 */
	__u32 skip = 0;
	__u8 o[2];

	for (__u32 at = ETH_HLEN + sizeof(struct iphdr); at < ETH_HLEN + 60 && at + 2 <= end; at++) {
		if (skip) {
			skip--;
			continue;
		}
		if (skb_load_bytes(skb, at, o, 2) || o[0] == LOOSE || o[0] == STRICT)
			return true;
		if (o[0] == END)
			break;
		if (o[0] != NOTHING)
			skip = o[1] - 1;
	}
	return false;
}

/*
 * checksum_pending is true if a device has yet to write the packet's checksum, and on errors.
 * For such a packet the kernel ignores l4_csum_replace.
 */
__noinline int checksum_pending(struct __sk_buff *skb)
{
	__u16 before, after;

	if (skb_load_bytes(skb, 0, &before, 2) || l4_csum_replace(skb, 0, 0, 1, 2) || skb_load_bytes(skb, 0, &after, 2))
		return true;
	return before == after || skb_store_bytes(skb, 0, &before, 2, 0);
}

/*
 * probe_checksum finds out whether the checksum's place is behind the judged bytes. No helper
 * reads that place, but skb_change_tail depends on it (net/core/filter.c). If a cut removes
 * the place, older kernels refuse the cut, and newer ones, such as 6.1.195, give the checksum up.
 *
 * That ruins the packet, so the probe gets a copy, at the egress hook of the sender's link.
 * It frees the copy either way. The sender sees DROP as an error, and a redirect as success.
 */
__noinline int probe_checksum(struct __sk_buff *skb)
{
	struct header h;

	if (!frame_header(skb, &h))
		return DROP;
	bool shortest = !has_options(&h) && h.ip.proto != IPPROTO_TCP && h.ip.proto != IPPROTO_ICMP;
	long err = skb_change_tail(skb, judged_bytes(&h) + 1, 0);
	/* ENOTSUPP: a tunnel. Its checksum is behind the shortest outer headers, but not behind all that we judge. */
	if (err == -EINVAL || (err == -ENOTSUPP && shortest) || (!err && !checksum_pending(skb)))
		return redirect(0, 0);
	return DROP;
}

/*
 * is_tunnel is true if the kernel has offsets of inner headers for the packet, and on errors. It asks
 * for an outer header of 0 bytes that holds 1 byte. The kernel changes nothing, and says EALREADY for a tunnel.
 */
static __inline_always bool is_tunnel(struct __sk_buff *skb)
{
	enum { ROOM_MAC = 1, FIXED_GSO = 1, ENCAP_L3_IPV4 = 2, ENCAP_L2_SHIFT = 56 }; /* BPF_ADJ_ROOM_*, BPF_F_ADJ_ROOM_* */

	return skb_adjust_room(skb, 0, ROOM_MAC, FIXED_GSO | ENCAP_L3_IPV4 | 1ULL << ENCAP_L2_SHIFT) != -EINVAL;
}

/*
 * tunnel_on_ports is true if segmentation could take the ports, at the offset at, for an inner IPv4
 * header, and write a length on the destination port. Such a header begins at one of the first two
 * bytes, and names TCP or UDP. VXLAN and Geneve have other values there. The header's own length
 * tells nothing, because it lies on the source port, which NAT may replace.
 */
__noinline int tunnel_on_ports(struct __sk_buff *skb, __u32 at)
{
	__u8 b[2] = {};

	skb_load_bytes(skb, at + __builtin_offsetof(struct iphdr, proto), b, sizeof(b)); /* zero after an error */
	return (b[0] == IPPROTO_TCP || b[0] == IPPROTO_UDP || b[1] == IPPROTO_TCP || b[1] == IPPROTO_UDP) && is_tunnel(skb);
}

/* from_inet_socket is true if the host's own TCP or UDP has built the packet, for a pod. */
static __inline_always bool from_inet_socket(struct __sk_buff *skb)
{
	const struct bpf_sock *sk = (void *)skb->sk;

	return sk && (sk->family == AF_INET || sk->family == AF_INET6);
}

/*
 * settle returns false for a packet that is malformed, or that could change after its
 * verdict. Call it before all else, because it makes pointers into the packet invalid.
 */
__noinline int settle(struct __sk_buff *skb)
{
	struct header h;

	/* The sender cannot reach the linear part. Extension headers must be there before we walk them. */
	if (ipv6) {
		struct ipv6hdr *ip = linear(skb, sizeof(*ip));
		if (!ip || (unlikely(is_extension(ip->start.next) || ip->start.next == IPSEC_AH) && skb_pull_data(skb, skb->len)))
			return false;
	} else if (!linear(skb, sizeof(h.ip))) {
		return false;
	}
	if (unlikely(!cut_padding(skb, ETH_HLEN, ipv6) || !frame_header(skb, &h)))
		return false;
	__u32 judged = judged_bytes(&h);
	bool options = has_options(&h);

	if (unlikely((void *)(long)skb->data + judged > (void *)(long)skb->data_end) && skb_pull_data(skb, judged < skb->len ? judged : skb->len))
		return false;
	if (unlikely(options) && !ipv6 && source_routed(skb, ETH_HLEN + h.length))
		return false;
	/*
	 * The kernel checks the checksum's place when it segments (tcp_gso_segment, since 2024).
	 * Some kernels, such as 6.18, do not compare a tunnel's offsets with the real headers. UFO ends before a veth.
	 */
	if (skb->gso_size) {
		if (unlikely(fragment(&h.ip)))
			return false;
		if (unlikely(options))
			return h.ip.proto == IPPROTO_TCP && !is_tunnel(skb);
		return h.ip.proto != IPPROTO_UDP || from_inet_socket(skb) || !tunnel_on_ports(skb, ETH_HLEN + h.length);
	}
	if (likely(from_inet_socket(skb)) || !checksum_pending(skb))
		return true;
	__u32 mark = skb->mark;
	skb->mark = MARK_PROBE;
	long err = clone_redirect(skb, skb->ifindex, 0);
	skb->mark = mark;
	return !err;
}

#endif
