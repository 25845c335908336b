//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * The domain names that endpoints have resolved. These maps hold facts, never verdicts,
 * and only the resolver writes them. All builds of mknetd and of the resolver share them,
 * so never change a layout in this file. Package learned mirrors it.
 */

#ifndef MKNET_NAMES_MAPS_H
#define MKNET_NAMES_MAPS_H

#include "family.h"
#include "holders.h"

enum names {
	NAME_HASHES = 16,
	NAME_SLOTS = 8,
	LEARNED_PRIVATE = 1, /* a flag: the address is private, or the node's own */
};

struct name_key {
	__u64 endpoint; /* the id in struct endpoint */
	__u64 id;	/* the name's hash[0]: even, and never 0 */
};

/* A value never changes. Its element was reused if hash[0] is no longer the id. */
struct name {
	/* The patterns that match: for a.b.c these are "a.b.c", "*", "*.c", "*.b.c", then 0. */
	__u64 hash[NAME_HASHES];
	__be32 owner[4]; /* the endpoint's address; IPv4 is ::ffff:a.b.c.d */
	__u32 length;
	__u32 spare;
	__u8 text[256]; /* lower case, without the final dot; any bytes */
};

struct learned_key {
	__u64 endpoint;
	__be32 address[4];
};

struct learned_name {
	__u64 id;      /* 0: this slot and all later ones are empty */
	__u32 expires; /* valid while name_clock() <= expires */
	__u32 rules;   /* for the resolver: the digest of the rules that listed it */
};

struct learned {
	struct learned_key key; /* to notice a reused element */
	__u32 flags;
	__u32 spare;
	struct learned_name name[NAME_SLOTS];
};

/* The inner map exists only after the node's first rule with a name. */
#define ON_DEMAND(map, key_type, value_type)                                                       \
	HOLDER(map, __uint(type, BPF_MAP_TYPE_HASH); __uint(max_entries, 1);                       \
	       __uint(map_flags, BPF_F_NO_PREALLOC); __uint(key_size, sizeof(struct key_type));    \
	       __uint(value_size, sizeof(struct value_type));)

ON_DEMAND(learned_holder, learned_key, learned)
ON_DEMAND(names_holder, name_key, name)

static __inline_always struct learned *learned_find(__u64 endpoint, const struct address *a)
{
	struct learned_key k = {endpoint, {a->w[0], a->w[1], a->w[2], a->w[3]}};

	return held_lookup(&learned_holder, &k);
}

/* learned_intact is false if the element was reused while you read it. Look it up again. */
static __inline_always bool learned_intact(const volatile struct learned *l, __u64 endpoint, const struct address *a)
{
	return l->key.endpoint == endpoint && same_address((const volatile void *)l->key.address, a);
}

static __inline_always struct name *name_find(__u64 endpoint, __u64 id)
{
	struct name_key k = {endpoint, id};

	return held_lookup(&names_holder, &k);
}

/* name_clock is CLOCK_MONOTONIC in units of 2^30 ns. */
static __inline_always __u32 name_clock(void)
{
	return ktime_get_coarse_ns() >> 30;
}

#endif
