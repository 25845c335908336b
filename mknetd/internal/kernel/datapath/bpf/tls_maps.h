//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/* The state of tls.c. */

#ifndef MKNET_TLS_MAPS_H
#define MKNET_TLS_MAPS_H

#include "policy.h"
#include "tls_reader.h"

/* An unfinished handshake. All builds share it, so never change the layout. */
struct hello {
	__u64 busy;	     /* a lock; who deletes or replaces the entry keeps it */
	__u64 name;	     /* id of the allowed server name; 0: not read yet */
	__u32 start, server; /* sequence numbers of each side's first byte */
	__u32 end;	     /* of the second hello, in the stream; 0: unknown */
	__u8 answered;	     /* the server has taken or sent data */
	__u8 retry;	     /* it has sent a HelloRetryRequest */
	__u8 warning;	     /* bytes of an alert before the ServerHello */
	__u8 refused;
	__u32 spare[3];
	struct kept kept;
	struct flow_id key; /* to notice a reused element; last, so that it is written last */
};

/* By the flow as the client sends it. Refused handshakes stay until newer ones push them out. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, struct flow_id);
	__type(value, struct hello);
} tls_hellos SEC(".maps");

/* The current packet. It is in a map, because the stack has no room beside that of layers. */
struct check {
	struct flow_id k; /* the client's direction */
	struct segment s;
	struct question q;
	__u32 ip;     /* offset of the network header */
	__u32 flags;  /* of the point */
	int verdict;  /* of the rules about the server name */
	__u32 probing;
	__u64 endpoint;
	struct walk w;
	struct hello fresh; /* never gets more than key and sequence numbers */
};

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct check);
} tls_checks SEC(".maps");

static __inline_always struct check *this_check(void)
{
	__u32 only = 0;

	return map_lookup(&tls_checks, &only);
}

static __inline_always bool is_entry_of(const volatile struct hello *h, const struct flow_id *k)
{
	return h->key.saddr == k->saddr && h->key.daddr == k->daddr && h->key.sport == k->sport && h->key.dport == k->dport &&
	       same_address(&h->key.peer, &k->peer);
}

static __inline_always void unlock(struct hello *h)
{
	__sync_lock_test_and_set(&h->busy, 0);
}

/* lock fails if another CPU has the entry. Drop the packet then: TCP repeats it. */
static __inline_always bool lock(struct hello *h, const struct flow_id *k)
{
	if (!is_entry_of(h, k) || __sync_val_compare_and_swap(&h->busy, 0, 1))
		return false;
	if (is_entry_of(h, k))
		return true;
	unlock(h);
	return false;
}

#endif
