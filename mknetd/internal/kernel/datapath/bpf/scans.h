//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Shares the host's table of neighbours. Each address that the host reaches without a router takes
 * a place there, also if no machine has it. If a scan fills the table, the host loses its router.
 *
 * So such an address is charged to the endpoint that sends to it, until the host has found the
 * machine. As in fragments.h, an endpoint may use as much as it leaves free.
 *
 * scans.go has the rules, and reports the machines. bpf_fib_lookup would know them too, but it
 * fails if IPv6 has only force_forwarding.
 */

#ifndef MKNET_SCANS_H
#define MKNET_SCANS_H

#include "charges.h"
#include "family.h"
#include "maps.h"
#include "record.h"

/* A charge lasts 3.8 s or more, and the kernel gives up on an address after 3 s. */
#define SCAN_WINDOW_BITS 29

/* An endpoint gets so many places from a reserve, if scanners have taken all others. */
#define FEW_PLACES 4

/* 1 for IPv6, else 0 -> the places for silent addresses of all endpoints. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 2);
	__type(key, __u32);
	__type(value, __u32);
} scan_places SEC(".maps");

struct scan_target {
	__u64 window; /* of the charge */
	__be32 payer; /* 0: the host has found the machine */
	__u32 pad;
};

/* A lost entry only costs a new charge. */
HELD_HASH(scan_targets, BPF_MAP_TYPE_LRU_HASH, 0, 32768, struct address, struct scan_target)

struct scanner {
	__be32 endpoint; /* 0: the sum of all */
	__u32 ipv6;	 /* each family has a table */
};

struct scan_share {
	struct charges silent;
	__u64 last_drop; /* beyond its share; CLOCK_MONOTONIC, ns */
};

struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 4096);
	__type(key, struct scanner);
	__type(value, struct scan_share);
} scan_shares SEC(".maps");

static __noinline struct scan_share *scan_share_of(__be32 endpoint, __u32 six, __u64 window)
{
	struct scanner key = {endpoint, six};
	struct scan_share *s = map_lookup(&scan_shares, &key);

	if (!s) {
		struct scan_share none = {.silent.window = window};
		map_update(&scan_shares, &key, &none, BPF_NOEXIST);
		return map_lookup(&scan_shares, &key);
	}
	expire(&s->silent, window);
	return s;
}

static __inline_always bool is_charged(const struct scan_target *t, __u64 window)
{
	return t->payer && (__s64)(window - t->window) < WINDOWS;
}

/*
 * end_charge gives a target's charge back. Two CPUs may do that at once, but only if one of them makes
 * a new charge, or if the machine exists. So a scanner gains no places by it.
 */
static __inline_always void end_charge(const struct scan_target *t, __u32 six, __u64 window)
{
	if (!is_charged(t, window))
		return;
	struct scan_share *own = scan_share_of(t->payer, six, window), *all = scan_share_of(0, six, window);
	if (own && all) {
		charge(&own->silent, t->window, -1);
		charge(&all->silent, t->window, -1);
	}
}

/* is_trusted is true for a pod that needs no share. It could fill the table from its own namespace in any case. */
static __inline_always bool is_trusted(__be32 addr)
{
	struct endpoint *ep = map_lookup(&endpoints, &addr);

	if (!ep || !(ep->flags & EP_TRUSTED))
		return false;
	struct point *p = map_lookup(&policy_points, &addr);
	return !p || !(p->flags & (POINT_NAMES | POINT_CLUSTER_NAMES | POINT_REJECT));
}

/* lacks_place returns 1 if a packet to a neighbour needs a place that its sender may not take. */
__noinline int lacks_place(struct __sk_buff *skb)
{
	__u32 ifindex = skb->ingress_ifindex, six = ipv6;
	struct scan_target was = {};
	struct address to;

	if (!address_at(skb, DESTINATION_AT, &to))
		return 0;
	__u64 time = ktime_get_coarse_ns(), window = time >> SCAN_WINDOW_BITS;
	struct scan_target *known = held_lookup(&scan_targets_holder, &to);
	if (known) {
		was = *known;
		if (!was.payer || was.window == window)
			return 0;
	}
	struct attachment *a = map_lookup(&attachments, &ifindex);
	if (!a || is_trusted(a->addr))
		return 0;
	struct scan_target now = {.window = window, .payer = a->addr};
	struct scan_share *own = scan_share_of(now.payer, six, window), *all = scan_share_of(0, six, window);
	__u32 *places = map_lookup(&scan_places, &six);
	if (!own || !all || !places)
		return 1;
	/* A further packet renews the charge, but not beyond the share: that shrinks as others need places. */
	bool renews = was.payer == now.payer && is_charged(&was, window);
	__s64 mine = charged(&own->silent) - renews, sum = charged(&all->silent) - renews;
	if (mine < FEW_PLACES) {
		if (sum >= *places + *places / 2)
			return 1;
	} else if (mine + sum >= *places) {
		own->last_drop = time;
		return 1;
	}
	end_charge(&was, six, window);
	charge(&own->silent, window, 1);
	charge(&all->silent, window, 1);
	held_update(&scan_targets_holder, &to, &now, BPF_ANY);
	return 0;
}

__noinline int at_beyond_scan_share(struct __sk_buff *skb)
{
	if (!lacks_place(skb))
		return false;
	reason(SCAN_DROP);
	return record_refusal(skb, SCAN_DROP);
}

/* neighbour_found frees an address. mknetd runs it for both families, with the address as the packet. */
SEC("socket")
int neighbour_found(struct __sk_buff *skb)
{
	struct scan_target was = {}, found = {};
	struct address a;

	if (skb_load_bytes(skb, 0, &a, sizeof(a)))
		return 0;
	struct scan_target *known = held_lookup(&scan_targets_holder, &a);
	if (known)
		was = *known;
	held_update(&scan_targets_holder, &a, &found, BPF_ANY);
	struct address four = mapped(a.w[3]);
	end_charge(&was, !same_address(&a, &four), ktime_get_coarse_ns() >> SCAN_WINDOW_BITS);
	return 0;
}

#endif
