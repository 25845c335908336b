//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Shares the host's table of neighbours. Each address that the host reaches without a router takes
 * a place there, also if no machine has it. If a scan fills the table, the host loses its router.
 *
 * So such an address is charged to the endpoint that sends to it, until a packet comes back. As in
 * fragments.h, an endpoint may use as much as it leaves free. scans.go has the rules.
 *
 * bpf_fib_lookup would know the neighbour's state, but it fails if IPv6 has only force_forwarding.
 */

#ifndef MKNET_SCANS_H
#define MKNET_SCANS_H

#include "charges.h"
#include "family.h"
#include "maps.h"

/*
 * A charge lasts 30 s. The kernel gives up on an address after 3 s, but if a router answers for
 * all addresses, each keeps its place for 20 to 50 s.
 */
#define SCAN_WINDOW_BITS 32

struct network {
	__u32 bits; /* of the members below */
	__u32 ipv6;
	struct address address;
};

/* A network that can fill its table -> the places for silent addresses of all endpoints. */
struct {
	__uint(type, BPF_MAP_TYPE_LPM_TRIE);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct network);
	__type(value, __u32);
} scan_networks SEC(".maps");

struct target {
	__be32 endpoint;
	struct address address;
};

#define ANSWERED 0

/* The value is the window of the charge plus 1, or ANSWERED. A lost entry only costs a new charge. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, struct target);
	__type(value, __u64);
} scan_targets SEC(".maps");

struct scanner {
	__be32 endpoint; /* 0: the sum of all */
	__u32 ipv6;	 /* each family has a table */
};

struct scan_share {
	struct charges silent;
	__u64 last_drop; /* CLOCK_MONOTONIC, ns */
};

struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 8192);
	__type(key, struct scanner);
	__type(value, struct scan_share);
} scan_shares SEC(".maps");

static __noinline struct scan_share *scan_share_of(__be32 endpoint, __u64 window)
{
	struct scanner key = {endpoint, ipv6};
	struct scan_share *s = map_lookup(&scan_shares, &key);

	if (!s) {
		struct scan_share none = {.silent.window = window};
		map_update(&scan_shares, &key, &none, BPF_NOEXIST);
		return map_lookup(&scan_shares, &key);
	}
	expire(&s->silent, window);
	return s;
}

/* is_charged is true if a value of scan_targets has a charge that has not ended. */
static __inline_always bool is_charged(__u64 since, __u64 window)
{
	return since != ANSWERED && (__s64)(window - (since - 1)) < WINDOWS;
}

/* beyond_scan_share returns 1 if a packet from an endpoint needs a place that its sender may not take. */
SEC("socket")
int beyond_scan_share(struct __sk_buff *skb)
{
	struct network to = {.bits = 8 * (sizeof(to) - sizeof(to.bits)), .ipv6 = ipv6};
	__u32 ifindex = skb->ingress_ifindex;

	if (!address_at(skb, DESTINATION_AT, &to.address))
		return 0;
	__u32 *places = map_lookup(&scan_networks, &to);
	if (!places)
		return 0;
	struct attachment *a = map_lookup(&attachments, &ifindex);
	if (!a)
		return 0;
	struct target key = {a->addr, to.address};
	__u64 time = ktime_get_coarse_ns(), window = time >> SCAN_WINDOW_BITS, now = window + 1;
	__u64 *known = map_lookup(&scan_targets, &key), since = known ? *known : ANSWERED;
	if (known && (since == ANSWERED || since == now))
		return 0;
	struct scan_share *own = scan_share_of(key.endpoint, window), *all = scan_share_of(0, window);
	if (!own || !all)
		return 1;
	/* A further packet renews the charge, but not beyond the share: that shrinks as others need places. */
	bool renews = is_charged(since, window);
	if (charged(&own->silent) + charged(&all->silent) - 2 * renews >= *places) {
		own->last_drop = time;
		return 1;
	}
	if (renews) {
		charge(&own->silent, since - 1, -1);
		charge(&all->silent, since - 1, -1);
	}
	charge(&own->silent, window, 1);
	charge(&all->silent, window, 1);
	map_update(&scan_targets, &key, &now, BPF_ANY);
	return 0;
}

/* note_answer ends the charge for the source of a packet to an endpoint. */
SEC("socket")
int note_answer(struct __sk_buff *skb)
{
	struct target key = {.endpoint = key_at(skb, DESTINATION_AT)};

	if (!address_at(skb, SOURCE_AT, &key.address))
		return 0;
	__u64 *known = map_lookup(&scan_targets, &key);
	if (!known)
		return 0;
	__u64 since = *known, window = ktime_get_coarse_ns() >> SCAN_WINDOW_BITS;
	if (since == ANSWERED)
		return 0;
	*known = ANSWERED;
	struct scan_share *own = scan_share_of(key.endpoint, window), *all = scan_share_of(0, window);
	if (own && all && is_charged(since, window)) {
		charge(&own->silent, since - 1, -1);
		charge(&all->silent, since - 1, -1);
	}
	return 0;
}

#endif
