//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * A guest with raw packets could show the reader other bytes than the server gets. These are
 * the guards that look at one packet, and the reset of a refused connection.
 */

#ifndef MKNET_TLS_GUARDS_H
#define MKNET_TLS_GUARDS_H

#include "settle.h"
#include "tls_maps.h"

static long (*l3_csum_replace)(struct __sk_buff *skb, __u32 at, __u64 from, __u64 to, __u64 size) = (void *)10;

#define TCP_URG 0x20
#define TCP_BYTES 20
#define CHECKSUM_AT 16

/* header_bytes returns the length of the TCP header, or 0 if it has the flag URG. */
static __inline_always __u32 header_bytes(struct __sk_buff *skb, const struct segment *s)
{
	__u8 b[2];

	/* The server takes an urgent byte out of the stream. */
	return skb_load_bytes(skb, s->at + 12, b, 2) || b[1] & TCP_URG ? 0 : b[0] >> 4 << 2;
}

/* is_multipath is true if the options have Multipath TCP, whose streams have other numbers. */
__noinline int is_multipath(struct __sk_buff *skb, __u32 from, __u32 bytes)
{
	enum { END = 0, NOTHING = 1, MULTIPATH = 30 }; /* RFC 9293, RFC 8684 */
	__u8 o[2];

	for (int i = 0; i < 40 && bytes >= 2; i++) {
		if (skb_load_bytes(skb, from, o, 2) || o[0] == MULTIPATH)
			return true;
		__u32 length = o[0] == NOTHING ? 1 : o[1];
		if (o[0] == END || !length || length > bytes)
			break;
		from += length;
		bytes -= length;
	}
	return false;
}

/* is_plain is true for a SYN or SYN-ACK without data (Fast Open) and without Multipath TCP. */
static __inline_always bool is_plain(struct __sk_buff *skb, const struct segment *s)
{
	__u32 bytes = header_bytes(skb, s);

	return bytes >= TCP_BYTES && s->end == s->seq && !is_multipath(skb, s->at + TCP_BYTES, bytes - TCP_BYTES);
}

/*
 * stays_as_read is true if the payload cannot change any more. The sender may still own its pages,
 * and may ask the uplink to write the checksum into it. See settle.h, which guards the header.
 */
static __inline_always bool stays_as_read(struct __sk_buff *skb, struct check *x, bool leaves)
{
	if (skb_pull_data(skb, skb->len))
		return false;
	if (!leaves || skb->gso_size || from_inet_socket(skb) || !checksum_pending(skb))
		return true;
	__u32 mark = skb->mark;
	skb->mark = MARK_HELLO;
	x->probing = true;
	long err = clone_redirect(skb, skb->ifindex, 0);
	x->probing = false;
	skb->mark = mark;
	return !err;
}

/* probe_payload is the counterpart of probe_checksum: the checksum's place must survive the cut. */
static __inline_always int probe_payload(struct __sk_buff *skb, const struct check *x)
{
	return !skb_change_tail(skb, x->s.at + CHECKSUM_AT + 2, 0) && checksum_pending(skb) ? redirect(0, 0) : DROP;
}

/* swap exchanges two neighbouring addresses. */
__noinline int swap(struct __sk_buff *skb, __u32 at, __u32 size)
{
	__u8 a[16], b[16];

	if (size == ETH_ALEN)
		return !skb_load_bytes(skb, at, a, ETH_ALEN) && !skb_load_bytes(skb, at + ETH_ALEN, b, ETH_ALEN) &&
		       !skb_store_bytes(skb, at, b, ETH_ALEN, 0) && !skb_store_bytes(skb, at + ETH_ALEN, a, ETH_ALEN, 0);
	const __u32 n = ipv6 ? 16 : 4;
	return !skb_load_bytes(skb, at, a, n) && !skb_load_bytes(skb, at + n, b, n) && !skb_store_bytes(skb, at, b, n, 0) &&
	       !skb_store_bytes(skb, at + n, a, n, 0);
}

static __inline_always __u16 folded(__u64 sum)
{
	for (int i = 0; i < 4; i++)
		sum = (sum & 0xffff) + (sum >> 16);
	return sum;
}

/* turn_into_reset makes the cut packet a RST in the other direction: first back, then onward. */
__noinline int turn_into_reset(struct __sk_buff *skb, __u32 back)
{
	struct check *x = this_check();
	__u32 ends[8] = {};

	if (!x || (x->ip && !swap(skb, 0, ETH_ALEN)) || !swap(skb, x->ip + SOURCE_AT, 0) ||
	    skb_load_bytes(skb, x->ip + SOURCE_AT, ends, ipv6 ? 32 : 8))
		return false;
	__u32 tcp[5] = {
		back ? (__u32)x->k.sport << 16 | x->k.dport : (__u32)x->k.dport << 16 | x->k.sport,
		__builtin_bswap32(back ? x->s.ack : x->s.seq),
		__builtin_bswap32(back ? x->s.end : x->s.ack),
		(TCP_RST | TCP_ACK) << 8 | TCP_BYTES << 2,
	};
	__u64 sum = htons(IPPROTO_TCP + TCP_BYTES);
	for (int i = 0; i < 8; i++)
		sum += ends[i];
	/* A device expects the sum of the pseudo header in the checksum's place. */
	tcp[4] = checksum_pending(skb) ? folded(sum) : (__u16)~folded(sum + tcp[0] + tcp[1] + tcp[2] + tcp[3]);
	return !skb_store_bytes(skb, x->s.at, tcp, sizeof(tcp), 0);
}

/*
 * reset sends the client a RST, and makes the packet one for the server. It does not leave that to
 * netfilter, because a flowtable would forward the refused segment.
 */
__noinline int reset(struct __sk_buff *skb)
{
	struct check *x = this_check();
	__be16 old;

	if (!x || skb_change_tail(skb, x->s.at + TCP_BYTES, 0))
		return false;
	__u32 length_at = x->ip + (ipv6 ? 4 : 2);
	__be16 length = htons(x->s.at + TCP_BYTES - x->ip - (ipv6 ? sizeof(struct ipv6hdr) : 0));
	if (skb_load_bytes(skb, length_at, &old, 2) || skb_store_bytes(skb, length_at, &length, 2, 0) ||
	    (!ipv6 && l3_csum_replace(skb, x->ip + __builtin_offsetof(struct iphdr, check), old, length, 2)) || !turn_into_reset(skb, true))
		return false;
	__u32 mark = skb->mark;
	skb->mark = MARK_HELLO;
	clone_redirect(skb, skb->ifindex, 0);
	skb->mark = mark;
	return turn_into_reset(skb, false);
}

#endif
