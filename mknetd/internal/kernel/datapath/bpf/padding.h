//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * A link sees a frame before the kernel cuts it to its IP length (ip_rcv_core, ip6_rcv_core). We cut
 * it first, so that no later read can find a byte that the kernel throws away.
 */

#ifndef MKNET_PADDING_H
#define MKNET_PADDING_H

#include "kernel.h"

/*
 * cut_padding ends the frame with its IP packet, which begins at an offset. It returns false if
 * the lengths do not fit. It makes pointers into the packet invalid.
 */
static __inline_always bool cut_padding(struct __sk_buff *skb, __u32 at, bool six)
{
	__be16 h[4];

	if (skb_load_bytes(skb, at, h, sizeof(h)))
		return false;
	__u32 stated = ntohs(h[six ? 2 : 1]), end = at + stated + (six ? sizeof(struct ipv6hdr) : 0);
	/* IPv4 also cuts a fragment to a multiple of 8 bytes (ip_frag_queue). */
	if (!six && unlikely(h[3] & htons(IP_MF)) && (stated - 4 * (h[0] & 15)) % 8)
		return false;
	if (likely(end == skb->len))
		return true;
	if (skb->gso_size) /* only BIG TCP states no length */
		return !stated && skb->len > 0xffff;
	return end < skb->len && end >= at + sizeof(struct iphdr) && !skb_change_tail(skb, end, 0);
}

#endif
