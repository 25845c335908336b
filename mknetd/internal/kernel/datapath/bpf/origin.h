//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Gets the origin of a flow: the address and port that the endpoint has dialled, before DNAT.
 * Only the host's conntrack knows it, and a match of netfilter cannot read that. So:
 *
 *   1. judge leaves a note, and denies the packet without any other effect.
 *   2. Our table finds the note with "decided", and fills it with "note_origin".
 *   3. The table runs judge again, which takes the note.
 *
 * In the OUTPUT hook other packets can come in between, as in rejection.h. A packet whose
 * note is lost is dropped silently.
 */

#ifndef MKNET_ORIGIN_H
#define MKNET_ORIGIN_H

#include "classifier.h"
#include "packet.h"
#include "rejection.h"

/* The table of one build may fill the note of another, so never change the layout. */
struct origin {
	__u64 until;  /* CLOCK_MONOTONIC, ns; 0: taken */
	__u32 packet; /* packet_hash */
	__u32 words;  /* calls of note_origin so far */
	struct flow_id flow;
	struct address address;
	__be16 port;
	__u16 spare;
};

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct origin);
} policy_origins SEC(".maps");

/* The port, then the address. */
#define ORIGIN_WORDS (ipv6 ? 5 : 2)

/* Shorter than TCP's least timeout, so that a repeated segment finds no abandoned note. */
#define ORIGIN_LIFE (SECOND / 10)

static __noinline struct origin *this_origin(void)
{
	__u32 only = 0;

	return map_lookup(&policy_origins, &only);
}

static __inline_always bool awaits(const struct origin *o, struct __sk_buff *skb)
{
	return o && o->until > ktime_get_coarse_ns() && o->packet == packet_hash(skb);
}

/* is_origin_of compares the flow itself, because a guest can make two packets with one hash. */
static __noinline bool is_origin_of(const volatile struct origin *o, const struct flow_id *k)
{
	const volatile struct flow_id *f = &o->flow;

	return f->saddr == k->saddr && f->daddr == k->daddr && f->sport == k->sport && f->dport == k->dport &&
	       f->proto == k->proto && f->hook == k->hook && same_address(&f->peer, &k->peer);
}

/* take_origin returns the packet's note. Without one it leaves a new note, and returns NULL. */
static __noinline struct origin *take_origin(struct __sk_buff *skb, const struct flow_id *k)
{
	struct origin *o = this_origin();

	if (!o)
		return NULL;
	if (awaits(o, skb) && is_origin_of(o, k) && (!o->words || o->words == ORIGIN_WORDS)) {
		o->until = 0;
		return o;
	}
	o->flow = *k;
	o->words = 0;
	o->packet = packet_hash(skb);
	o->until = ktime_get_coarse_ns() + ORIGIN_LIFE;
	return NULL;
}

/* decided is false if judge has denied the packet only to get its origin. */
SEC("socket")
int decided(struct __sk_buff *skb)
{
	return !awaits(this_origin(), skb);
}

/* note_origin takes the next word from the mark. It is always true, because its rule must restore the mark. */
SEC("socket")
int note_origin(struct __sk_buff *skb)
{
	struct origin *o = this_origin();
	__u32 word = once(skb->mark);

	if (!awaits(o, skb))
		return true;
	if (!o->words)
		o->port = word;
	else if (ipv6)
		o->address.w[(o->words - 1) % 4] = word;
	else
		o->address = mapped(word);
	o->words++;
	return true;
}

#endif
