//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Whether a packet that netfilter has just denied gets an error. A match of netfilter can only say
 * yes or no, so judge leaves a note, and the next rule reads it with the program "rejects".
 *
 * In the OUTPUT hook other packets can come between the two rules. So a note is a hash of its
 * packet's headers, which also picks its place. A packet whose note is lost is dropped silently.
 */

#ifndef MKNET_REJECTION_H
#define MKNET_REJECTION_H

#include "kernel.h"

#define NOTE_BITS 6

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1 << NOTE_BITS);
	__type(key, __u32);
	__type(value, __u32);
} policy_rejecting SEC(".maps");

/* packet_hash is never 0. It is the same for both families. */
__noinline __u32 packet_hash(struct __sk_buff *skb)
{
	__u64 words[6] = {}, sum = skb->len;

	/* An IPv6 or an IPv4 header, and 8 bytes more. */
	if (skb_load_bytes(skb, 0, words, 48))
		skb_load_bytes(skb, 0, words, 28);
	for (int i = 0; i < 6; i++)
		sum = (sum ^ sum >> 32 ^ words[i]) * 0x9e3779b97f4a7c15;
	return sum >> 32 | 1;
}

/* swap_rejection sets or clears a packet's note, and returns whether it had one. */
__noinline int swap_rejection(struct __sk_buff *skb, __u32 rejected)
{
	__u32 hash = packet_hash(skb);
	__u32 place = hash >> (32 - NOTE_BITS), *note = map_lookup(&policy_rejecting, &place);
	if (!note)
		return false;
	bool had = *note == hash;
	if (had || rejected)
		*note = rejected ? hash : 0;
	return had;
}

#endif
