//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Programs on the TAP of a clone. All guests of one snapshot have the same inner address
 * and gateway. These programs translate both, without state, so that the namespace and
 * the host see only the endpoint's own, outer addresses.
 * A dual-stack guest that is no clone has only the part for IPv6, in guest6.h.
 *
 * After a change of either file, raise cloneVersion in package links.
 */

#include "kernel.h"

char _license[] SEC("license") = "Dual BSD/GPL";

/* The daemon loads the programs for each clone, and sets these. */
volatile const __be32 inner = 0, inner_gateway = 0, outer = 0, outer_gateway = 0;
volatile const __u8 gateway_mac[ETH_ALEN] = {};

static long (*l3_csum_replace)(struct __sk_buff *skb, __u32 at, __u64 from, __u64 to, __u64 size) = (void *)10;
static long (*l4_csum_replace)(struct __sk_buff *skb, __u32 at, __u64 from, __u64 to, __u64 flags) = (void *)11;
static long (*clone_redirect)(struct __sk_buff *skb, __u32 ifindex, __u64 flags) = (void *)13;
static long (*change_type)(struct __sk_buff *skb, __u32 type) = (void *)32;

#define BPF_F_PSEUDO_HDR 0x10
#define BPF_F_MARK_MANGLED_0 0x20

enum { TO_HOST = 0, TO_OTHER_HOST = 3 }; /* linux/if_packet.h */

#include "guest6.h"

/* Offsets in an IP header. */
enum { CHECKSUM = 10, SOURCE = 12, DESTINATION = 16 };

/* Where an IP header begins, and where a checksum covers its addresses (0: nowhere). */
struct header {
	__u32 at, sum_at, sum_flags;
};

/* replace changes an address of the header if it is from. It returns false on errors. */
static __inline_always bool replace(struct __sk_buff *skb, const struct header *h, __u32 field, __be32 from, __be32 to)
{
	__be32 have;

	if (skb_load_bytes(skb, h->at + field, &have, 4))
		return false;
	if (have != from)
		return true;
	if (h->sum_at && l4_csum_replace(skb, h->sum_at, from, to, h->sum_flags | BPF_F_PSEUDO_HDR | 4))
		return false;
	return !l3_csum_replace(skb, h->at + CHECKSUM, from, to, 4) && !skb_store_bytes(skb, h->at + field, &to, 4, 0);
}

/* replace_both changes the guest's address in one field, and the gateway's in the other. */
static __inline_always bool replace_both(struct __sk_buff *skb, const struct header *h, __u32 guest, bool outwards)
{
	__u32 peer = guest == SOURCE ? DESTINATION : SOURCE;

	if (outwards)
		return replace(skb, h, guest, inner, outer) && replace(skb, h, peer, inner_gateway, outer_gateway);
	return replace(skb, h, guest, outer, inner) && replace(skb, h, peer, outer_gateway, inner_gateway);
}

/* quotes is true for ICMP's destination unreachable, time exceeded and parameter problem. */
static __inline_always bool quotes(struct __sk_buff *skb, __u32 icmp)
{
	__u8 type;

	return !skb_load_bytes(skb, icmp, &type, 1) && (type == 3 || type == 11 || type == 12);
}

static __inline_always int translate(struct __sk_buff *skb, bool outwards)
{
	struct header h = {ETH_HLEN};
	struct iphdr ip;

	if (skb_load_bytes(skb, ETH_HLEN, &ip, sizeof(ip)) || ip.ihl < 5)
		return DROP;
	if (outwards && ip.saddr && ip.saddr != inner) /* DHCP sends from 0.0.0.0 */
		return DROP;
	__u32 body = ETH_HLEN + ip.ihl * 4;
	/* Only the first fragment has the transport header. */
	switch (ip.frag_off & htons(IP_OFFSET) ? 0 : ip.proto) {
	case IPPROTO_TCP:
		h.sum_at = body + 16;
		break;
	case IPPROTO_UDP:
	case IPPROTO_UDPLITE:
		h.sum_flags = BPF_F_MARK_MANGLED_0;
		/* fall through */
	case IPPROTO_DCCP:
		h.sum_at = body + 6;
		break;
	case IPPROTO_ICMP: {
		/*
		 * The quoted packet went the other way. Its header keeps its sum, so ICMP's
		 * checksum stays valid. Nobody verifies the quoted transport checksum.
		 */
		struct header quoted = {body + 8};
		if (quotes(skb, body) && !replace_both(skb, &quoted, outwards ? DESTINATION : SOURCE, outwards))
			return DROP;
	}
	}
	return replace_both(skb, &h, outwards ? SOURCE : DESTINATION, outwards) ? NEXT : DROP;
}

struct __attribute__((packed)) arp_frame {
	__u8 dst[ETH_ALEN], src[ETH_ALEN];
	__be16 type, hw, proto, lengths, op;
	__u8 sender_mac[ETH_ALEN];
	__be32 sender;
	__u8 target_mac[ETH_ALEN];
	__be32 target;
};

/* answer sends the gateway's MAC address to the guest. It overwrites the packet. */
static __inline_always void answer(struct __sk_buff *skb, struct arp_frame f)
{
	f.op = htons(2);
	f.sender = f.target;
	f.target = inner;
#pragma unroll
	for (int i = 0; i < ETH_ALEN; i++) {
		f.dst[i] = f.target_mac[i] = f.sender_mac[i];
		f.src[i] = f.sender_mac[i] = gateway_mac[i];
	}
	if (!skb_store_bytes(skb, 0, &f, sizeof(f), 0))
		clone_redirect(skb, skb->ifindex, 0);
}

/*
 * arp_from_guest names the gateway for every other address, whatever the guest's netmask is.
 * The kernel gets each packet as one for the gateway, and learns the guest's MAC address.
 */
static __inline_always int arp_from_guest(struct __sk_buff *skb)
{
	struct arp_frame f;

	if (skb_load_bytes(skb, 0, &f, sizeof(f)) || f.sender != inner)
		return DROP;
	if (f.op == htons(1) && f.target != inner && f.target != inner_gateway)
		answer(skb, f);
	f.sender = outer;
	f.target = outer_gateway;
	return skb_store_bytes(skb, 0, &f, sizeof(f), 0) ? DROP : NEXT;
}

/* arp_to_guest translates the kernel's packets. They keep the MAC address of the snapshot. */
static __inline_always int arp_to_guest(struct __sk_buff *skb)
{
	struct arp_frame f;

	if (skb_load_bytes(skb, 0, &f, sizeof(f)))
		return DROP;
	if (f.sender != outer_gateway || f.target != outer)
		return f.target == inner ? NEXT : DROP; /* only those of answer */
	f.sender = inner_gateway;
	f.target = inner;
#pragma unroll
	for (int i = 0; i < ETH_ALEN; i++)
		f.src[i] = f.sender_mac[i] = gateway_mac[i];
	return skb_store_bytes(skb, 0, &f, sizeof(f), 0) ? DROP : NEXT;
}

SEC("tc")
int from_clone(struct __sk_buff *skb)
{
	if (skb->pkt_type == TO_OTHER_HOST) /* the VMM may have given the TAP another MAC address */
		change_type(skb, TO_HOST);
	if (skb->protocol == htons(ETH_P_ARP))
		return arp_from_guest(skb);
	if (skb->protocol == htons(ETH_P_IPV6))
		return from_guest6(skb);
	return skb->protocol == htons(ETH_P_IP) ? translate(skb, true) : DROP;
}

SEC("tc")
int to_clone(struct __sk_buff *skb)
{
	if (skb->protocol == htons(ETH_P_ARP))
		return arp_to_guest(skb);
	if (skb->protocol == htons(ETH_P_IPV6))
		return to_guest6(skb);
	return skb->protocol == htons(ETH_P_IP) ? translate(skb, false) : NEXT;
}

SEC("tc")
int from_guest(struct __sk_buff *skb)
{
	if (skb->protocol == htons(ETH_P_IPV6))
		return from_guest6(skb);
	/* The kernel would take IPv6 from behind a second VLAN tag. */
	return skb->protocol == htons(ETH_P_IP) || skb->protocol == htons(ETH_P_ARP) ? NEXT : DROP;
}

SEC("tc")
int to_guest(struct __sk_buff *skb)
{
	return skb->protocol == htons(ETH_P_IPV6) ? to_guest6(skb) : NEXT;
}
