//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Shares the host's memory for incomplete datagrams. The host stack collects the
 * fragments of a datagram for up to 30 s. If they use ipfrag_high_thresh bytes, it drops
 * all others, so one endpoint could stop the fragments of all.
 *
 * Each fragment from an endpoint is charged to it before the host stack gets it. When the
 * host stack has completed the datagram, the program "reassembled" gives the charge back.
 * An endpoint may use as much memory as it leaves free: one attacker gets half of it, 16
 * get 1/17 each, and 1/17 remains for others.
 */

#ifndef MKNET_FRAGMENTS_H
#define MKNET_FRAGMENTS_H

#include "charges.h"
#include "kernel.h"
#include "marks.h"
#include "packet.h"

/* The host's ipfrag_high_thresh, or nf_conntrack_frag6_high_thresh. The daemon sets it when it loads the programs. */
volatile const __s64 fragment_memory = 32 << 20;

/* More than the fragments of a datagram of 64 KiB use, at an MTU of 1400. */
enum fragments { LARGEST_DATAGRAM = 128 << 10 };

/* The host stack's key for a datagram. In IPv6 several may share one, and then get no refund. */
struct datagram {
	__be32 saddr, daddr;
	__be16 id;
	__u16 proto;
};

/* The host frees the memory after 30 s (ipfrag_time), which is 7 windows. In IPv6 both are twice as long. */
#define WINDOW_BITS (32 + ipv6)

struct incomplete {
	__u64 window;	 /* of the first charge */
	__u64 bytes;	 /* of all fragments, without IP headers */
	__u64 memory[2]; /* charged in this window and in the next one */
};

struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 32768);
	__type(key, struct datagram);
	__type(value, struct incomplete);
} fragment_datagrams SEC(".maps");

/* Address of an endpoint -> its charges. Those of all endpoints are under 0.0.0.0. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, __be32);
	__type(value, struct charges);
} fragment_shares SEC(".maps");

/* share_of returns the charges of an address, without those that have ended. */
static __inline_always struct charges *share_of(__be32 addr, __u64 window)
{
	struct charges *s = map_lookup(&fragment_shares, &addr);

	if (!s) {
		struct charges none = {.window = window};
		map_update(&fragment_shares, &addr, &none, BPF_NOEXIST);
		return map_lookup(&fragment_shares, &addr);
	}
	expire(s, window);
	return s;
}

/*
 * memory_of returns at least the memory that a fragment uses in the host: its buffer with
 * headroom and struct skb_shared_info, a power of 2, and the structs sk_buff and ipq.
 */
static __inline_always __u32 memory_of(__u32 bytes)
{
	__u32 buffer = 512;

	for (int i = 0; i < 8; i++)
		buffer <<= (buffer - bytes - 448) >> 31; /* doubles it if it is too small */
	return buffer + 512;
}

/*
 * datagram_of fills k from the header at an offset. It returns the bytes that the packet adds to
 * the payload of its datagram, or -1.
 */
static __inline_always int datagram_of(struct __sk_buff *skb, __u32 at, struct datagram *k)
{
	struct header h;
	struct ipv6_start ip;

	if (!keyed_header(skb, at, &h))
		return -1;
	*k = (struct datagram){.saddr = h.ip.saddr, .daddr = h.ip.daddr, .id = h.ip.id, .proto = ipv6 ? 0 : h.ip.proto};
	if (!ipv6 || h.ip.frag_off & htons(IP_OFFSET))
		return (__u16)(ntohs(h.ip.tot_len) - h.length);
	if (skb_load_bytes(skb, at, &ip, sizeof(ip)))
		return -1;
	return (__u16)(ntohs(ip.payload) - (h.in_parts ? 8 : 0));
}

/*
 * fragment_fits charges a fragment to its sender and marks it. It returns false if the
 * sender has used up its share. A new datagram needs room for all its fragments, so that
 * an endpoint near its limit completes the ones that it has begun.
 */
__noinline int fragment_fits(struct __sk_buff *skb)
{
	struct datagram k;
	int bytes = datagram_of(skb, ETH_HLEN, &k);

	/* An empty fragment would not count against a refund, but IPv6 keeps a queue for it. */
	if (bytes < 0 || (ipv6 && !bytes))
		return false;
	__u64 window = ktime_get_coarse_ns() >> WINDOW_BITS;
	struct charges *own = share_of(k.saddr, window), *all = share_of(0, window);
	struct incomplete *d = map_lookup(&fragment_datagrams, &k);
	__u32 memory = memory_of(skb->len);

	if (!own || !all)
		return false;
	/* If a datagram takes longer, it never gets its first charges back. */
	bool begins = !d || (__s64)(window - d->window) > 1;
	if (charged(own) + (begins ? LARGEST_DATAGRAM : memory) > fragment_memory - charged(all))
		return false;
	if (begins) {
		struct incomplete first = {.window = window};
		map_update(&fragment_datagrams, &k, &first, BPF_ANY);
		d = map_lookup(&fragment_datagrams, &k);
		if (!d)
			return false;
	}
	__sync_fetch_and_add(&d->bytes, bytes);
	__sync_fetch_and_add(&d->memory[window != d->window], memory);
	charge(own, window, memory);
	charge(all, window, memory);
	skb->mark = ipv6 ? MARK_FRAGMENT6 | k.id : MARK_FRAGMENT;
	return true;
}

/*
 * fragments_done gives back the charge of a datagram that the host stack has completed.
 * If more bytes came than it has, some fragments came twice, and the host may still store
 * one of them.
 */
static __inline_always void fragments_done(struct __sk_buff *skb)
{
	struct datagram k;
	int bytes = datagram_of(skb, 0, &k);

	if (bytes < 0)
		return;
	if (ipv6)
		k.id = skb->mark;
	struct incomplete *d = map_lookup(&fragment_datagrams, &k);
	if (!d)
		return;
	struct incomplete was = *d;
	if (map_delete(&fragment_datagrams, &k) || was.bytes > (__u64)bytes)
		return;
	struct charges *own = share_of(k.saddr, was.window), *all = share_of(0, was.window);
	if (!own || !all)
		return;
	for (int i = 0; i < 2; i++) {
		charge(own, was.window + i, -was.memory[i]);
		charge(all, was.window + i, -was.memory[i]);
	}
}

#endif
