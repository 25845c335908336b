//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Remembers each SYN-ACK for as long as it could be a valid SYN cookie. Only its gap counts: the
 * server's first number minus the client's. The client is no part of the key, because any NAT on the
 * way may give the port of one flow to another, also of another endpoint. The server is, or one
 * guest's server could choose gaps that stall the connections of all others.
 */

#ifndef MKNET_TLS_COOKIES_H
#define MKNET_TLS_COOKIES_H

#include "tls_maps.h"

/*
 * Linux 6.1 takes a segment for a cookie if its two numbers are as far apart as in the handshake, give
 * or take the index of an MSS (check_tcp_syn_cookie). Other systems want the very same numbers.
 */
#define COOKIE_SLACK 3

/* Of name_clock: 129 s. Linux takes a cookie for up to two minutes (MAX_SYNCOOKIE_AGE). */
#define COOKIE_TICKS 120

/*
 * The map is a sparse set of bits. Each gap has one. Behind them each region of gaps has one, so that
 * a large packet needs no lookup for each of its parts on a quiet node. All servers share these.
 */
#define BITS_OF_ENTRY 64
#define GAPS_OF_REGION 65536
#define FIRST_REGION (1ULL << 32)
#define region_bit(gap) (FIRST_REGION + (__u32)(gap) / GAPS_OF_REGION)

/* Programs write only entries of the current period, so the daemon can delete others without a lock. */
#define PERIOD_TICKS 128

struct cookie_key {
	__u32 block;	  /* bit / BITS_OF_ENTRY */
	__u32 period_end; /* its last tick */
	struct address server6;
	__be32 server4;
	__be16 port;
	__u16 zero;
};

struct cookies {
	__u64 bits;
	__u32 until; /* the last tick of the newest one */
	__be32 payer;
};

/* All builds share it. It evicts nothing, because a guest could use a cookie that we have forgotten. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 524288);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct cookie_key);
	__type(value, struct cookies);
} tls_cookies SEC(".maps");

/* An endpoint may use four times as many of the shared entries as stay free, and its own ones in any case. */
#define SHARED_COOKIES 458752
#define OWN_COOKIES 256

/* cookie_key is for the server of the current check. */
static __inline_always struct cookie_key cookie_key(__u64 bit, __u32 time)
{
	const struct check *x = this_check();
	struct cookie_key key = {.block = bit / BITS_OF_ENTRY, .period_end = time | (PERIOD_TICKS - 1)};

	if (x && bit < FIRST_REGION) {
		key.server6 = x->k.peer;
		key.server4 = ipv6 ? 0 : x->k.daddr;
		key.port = x->k.dport;
	}
	return key;
}

static __inline_always bool has_bit(const struct cookies *entry, __u64 bit, __u32 now)
{
	return entry && (entry->bits >> (bit % BITS_OF_ENTRY)) & 1 && now <= entry->until;
}

__noinline int is_remembered(__u64 bit)
{
	__u32 now = name_clock();
	struct cookie_key key = cookie_key(bit, now);

	if (has_bit(map_lookup(&tls_cookies, &key), bit, now))
		return true;
	key.period_end -= PERIOD_TICKS;
	return has_bit(map_lookup(&tls_cookies, &key), bit, now);
}

/* is_cookie is true if a server could take a segment with this gap for the end of a handshake. */
static __inline_always bool is_cookie(__u32 gap)
{
	return is_remembered(gap);
}

/* far_from_cookies is a quick test: true means that no cookie has this gap, or one up to span below it. */
static __inline_always bool far_from_cookies(__u32 gap, __u32 span)
{
	return span <= GAPS_OF_REGION && !is_remembered(region_bit(gap)) && !is_remembered(region_bit(gap - span));
}

/* add_cookies returns a new entry, or NULL beyond the payer's share. */
static __inline_always struct cookies *add_cookies(const struct cookie_key *key, __be32 payer)
{
	struct cookies empty = {.payer = payer};
	__s64 own = count_entries(COOKIES, payer, 1);
	__s64 all = count_entries(COOKIES, 0, 1);
	bool added = false;

	if (own <= OWN_COOKIES || own <= 4 * (SHARED_COOKIES - all))
		added = !map_update(&tls_cookies, key, &empty, BPF_NOEXIST);
	if (!added)
		refund_entry(COOKIES, payer);
	return map_lookup(&tls_cookies, key); /* another CPU may have been first */
}

/* remember_bits sets count bits from first on, as far as they lie in one entry. */
__noinline int remember_bits(__u64 first, __u32 count, __be32 payer)
{
	__u32 now = name_clock();
	struct cookie_key key = cookie_key(first, now);
	struct cookies *entry = map_lookup(&tls_cookies, &key) ?: add_cookies(&key, payer);

	if (!entry) {
		reason(CT_LIMIT);
		return false;
	}
	entry->until = now + COOKIE_TICKS;
	__sync_fetch_and_or(&entry->bits, ((1ULL << count) - 1) << (first % BITS_OF_ENTRY));
	return true;
}

static __inline_always bool remember_gaps(__u32 first, __u32 count, __be32 payer)
{
	return remember_bits(first, count, payer) && remember_bits(region_bit(first), 1, payer);
}

/* remember_cookie returns false if it has no room. The guest must not get the cookie then. */
__noinline int remember_cookie(__u32 gap, __be32 payer)
{
	const __u32 count = 2 * COOKIE_SLACK + 1;
	__u32 first = gap - COOKIE_SLACK;
	__u32 room = BITS_OF_ENTRY - first % BITS_OF_ENTRY;

	if (!remember_gaps(first, count, payer))
		return false;
	return room >= count || remember_gaps(first + room, count - room, payer);
}

#endif
