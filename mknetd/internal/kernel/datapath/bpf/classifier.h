//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Finds the first rule that matches a packet: three searches (class of the peer, its
 * address, port), then the lowest common bit of (class or address) and port.
 *
 * The code multiplies by 0 or 1 instead of branching on values, because each branch
 * doubles the paths that the verifier follows. A mask of 0 or -1 counts as a branch too
 * (Linux 6.18: kernel/bpf/verifier.c, maybe_fork_scalars). The functions are global, so
 * that the verifier checks each of them only once.
 */

#ifndef MKNET_CLASSIFIER_H
#define MKNET_CLASSIFIER_H

#include "policy_maps.h"

#define once(x) (*(volatile typeof(x) *)&(x))

/* A lookup returns rule << 2 | action, or this if the table does not exist. */
#define TABLE_MISSING -1

/* lower returns 1 if entry <= key, else 0. Both have at most 63 bits. */
static __inline_always __u64 lower(__u64 entry, __u64 key)
{
	__u64 below = (entry - key - 1) >> 63;

	opaque(below); /* keeps the compiler from making a branch */
	return below;
}

/*
 * SEARCH sets at to the last of n sorted entries that is not above key. n is a power of
 * four. Each step reads three entries at once and leaves a quarter.
 */
#define SEARCH(at, entries, n, key)                                                                \
	_Pragma("unroll") for (int step = (n) / 4; step > 0; step /= 4)                            \
	{                                                                                          \
		__auto_type from = &entries[at & ((n)-4 * step)];                                  \
		at += (__u32)(lower(from[step], key) + lower(from[2 * step], key) +                \
			      lower(from[3 * step], key)) *                                        \
			step;                                                                      \
	}

static __inline_always __u32 lowest(__u64 m)
{
	m = (m & -m) - 1;
	m -= m >> 1 & 0x5555555555555555;
	m = (m & 0x3333333333333333) + (m >> 2 & 0x3333333333333333);
	m = (m + (m >> 4)) & 0x0f0f0f0f0f0f0f0f;
	return m * 0x0101010101010101 >> 56;
}

/* RETURN_FIRST returns the first rule in the sets (a or c) and p, if there is one. */
#define RETURN_FIRST(t, a, c, p, W, S)                                                             \
	__u32 left = (a | c) >> 16 & p >> 16;                                                      \
	a &= S - 1;                                                                                \
	p &= S - 1;                                                                                \
	c &= S - 1;                                                                                \
	for (int i = 0; i < W && left; i++) {                                                      \
		__u32 w = lowest(left) & (W - 1);                                                  \
		left &= left - 1;                                                                  \
		__u64 x = (t->bits[a][w] | t->bits[c][w]) & t->bits[p][w];                         \
		if (x) {                                                                           \
			__u32 rule = w << 6 | lowest(x);                                           \
			x &= -x;                                                                   \
			return rule << 2 | ((t->allow[w] & x) != 0) * ALLOW |                      \
			       ((t->pass[w] & x) != 0) * PASS;                                     \
		}                                                                                  \
	}

/*
 * LOOKUP defines the lookup for one table size. peer is from peer_key, key from port_key.
 */
#define LOOKUP(name, map, type, W, A, C, S)                                                        \
	__noinline int name(__u32 table, __u64 peer, __u32 key, __u32 class)                       \
	{                                                                                          \
		__u32 zero = 0, a = 0, p = 0, c = 0, addr = __builtin_bswap32(peer);               \
		void *inner = map_lookup(&map, &table);                                            \
                                                                                                   \
		if (!inner)                                                                        \
			return TABLE_MISSING;                                                      \
		struct type *t = map_lookup(inner, &zero);                                         \
		if (!t)                                                                            \
			return TABLE_MISSING;                                                      \
		if (class) {                                                                       \
			SEARCH(c, (t->start + BY_CLASS * A), C, class)                             \
			c &= C - 1;                                                                \
			/* Row 0 is empty: it is that of a class which no rule names. */           \
			__u64 same = ((__u64)(t->start[BY_CLASS * A + c] ^ class) - 1) >> 63;      \
			opaque(same);                                                              \
			c = t->set[BY_CLASS * A + c] * same;                                       \
		}                                                                                  \
		SEARCH(p, (t->start + BY_PORT * A), A, key)                                        \
		if (ipv6 && peer >> 32) {                                                          \
			a = t->ipv6 == IN_ANNEX ? peer : t->ipv6;                                  \
			if (a == IN_ANNEX)                                                         \
				return TABLE_MISSING;                                              \
		} else {                                                                           \
			SEARCH(a, (t->start + BY_ADDRESS * A), A, addr)                            \
			a = t->set[BY_ADDRESS * A + (a & (A - 1))];                                \
		}                                                                                  \
		p = t->set[BY_PORT * A + (p & (A - 1))];                                           \
		RETURN_FIRST(t, a, c, p, W, S)                                                     \
		return NO_RULE << 2 | t->otherwise;                                                \
	}

LOOKUP(look_small, policy_small, small_table, 1, 256, 256, 256)
LOOKUP(look_medium, policy_medium, medium_table, 4, 1024, 1024, 1024)
LOOKUP(look_large, policy_large, large_table, 16, 4096, 65536, 4096)

static __noinline struct annex_entry *annex_at(__u32 table, __u32 place)
{
	void *annex = map_lookup(&policy_annex, &table);

	return annex ? map_lookup(annex, &place) : NULL;
}

/* annex_step returns place + step if that interval begins at or before the peer, else place. */
__noinline __u32 annex_step(const struct question *q, __u32 table, __u32 place, __u32 step)
{
	struct annex_entry *e = q ? annex_at(table, place + step) : NULL;

	if (!e)
		return 1 << 30; /* behind every entry, so the search fails */
	for (int i = 0; i < 4; i++)
		if (e->address.w[i] != q->address.w[i])
			return __builtin_bswap32(e->address.w[i]) < __builtin_bswap32(q->address.w[i]) ? place + step : place;
	return place + step;
}

/* An annex has at most 1 << ANNEX_STEPS intervals. */
#define ANNEX_STEPS 12

/* annex_set returns the set of an IPv6 peer, or IN_ANNEX if the table has no annex. */
__noinline __u32 annex_set(const struct question *q, __u32 table)
{
	struct annex_entry *e = annex_at(table, 0);
	__u32 place = 0;

	if (!e)
		return IN_ANNEX;
	__u32 step = e->intervals / 2;
	for (int i = 0; i < ANNEX_STEPS && step; i++, step /= 2)
		place = annex_step(q, table, place, step);
	e = annex_at(table, place);
	return e ? e->set : IN_ANNEX;
}

/* peer_key returns the peer's IPv4 address, or 1 << 32 and annex_set. */
static __inline_always __u64 peer_key(const struct question *q, __u32 table)
{
	return asks_ipv6(q) ? 1ULL << 32 | annex_set(q, table) : q->peer;
}

/* ICMP has no ports, so port 1 can stand for ICMPv6. */
#define ICMP6_KEY (IPPROTO_ICMP << 16 | 1)

static __inline_always __u32 port_key(const struct question *q)
{
	return ipv6 && q->key == IPPROTO_ICMP << 16 ? ICMP6_KEY : q->key;
}

/* look searches a table of any size. */
static __inline_always int look(__u32 table, __u64 peer, __u32 key, __u32 class)
{
	switch (table & 3) {
	case SMALL:
		return look_small(table, peer, key, class);
	case MEDIUM:
		return look_medium(table, peer, key, class);
	case LARGE:
		return look_large(table, peer, key, class);
	}
	return NO_RULE << 2 | DENY;
}

#endif
