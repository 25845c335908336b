//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/* The state of tls.c. */

#ifndef MKNET_TLS_MAPS_H
#define MKNET_TLS_MAPS_H

#include "policy.h"
#include "tls_reader.h"

/* The state of tls_reply.h. */
struct reply {
	__u16 left;   /* bytes of the record */
	__u8 header;  /* read bytes of its header */
	__u8 type;    /* of the record */
	__u8 message; /* read bytes of the first handshake message */
	__u8 kind;    /* enum reply_kind */
	__u16 spare;
};

/* An unfinished handshake. All builds share it, so never change the layout. */
struct hello {
	__u64 busy;	     /* a lock; who deletes or replaces the entry keeps it */
	__u64 name;	     /* id of the allowed server name; 0: not read yet */
	__u32 start, server; /* sequence numbers of each side's first byte */
	__u32 end;	     /* of the second hello, in the stream; 0: unknown */
	__u8 answered;	     /* the server has taken or sent data */
	__u8 retry;	     /* it has sent a HelloRetryRequest */
	__u8 replied;	     /* read bytes of the server's stream */
	__u8 refused;
	__u32 used; /* name_clock at the client's last segment, for the daemon */
	struct reply reply;
	struct kept kept;
	struct flow_id key; /* to notice a reused element; last, so that it is written last */
};

/*
 * By the flow as the client sends it. A handshake that ends without a proof stays until the daemon
 * removes it, so that a client cannot make us forget the kept bytes.
 */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct flow_id);
	__type(value, struct hello);
} tls_handshakes SEC(".maps");

/* Handshakes beyond their endpoint's share. As in policy_overflow, a new one pushes out the oldest. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, struct flow_id);
	__type(value, struct hello);
} tls_hellos SEC(".maps");

/* The state of tls_spoil.h. */
struct search {
	__u32 step;	 /* by which the gap would shrink */
	__u32 from, got; /* in a handshake: the places of the segment's two numbers in their streams */
	bool in_handshake;
	bool server_waits; /* it has taken data, and sent none */
	bool only_acks;	   /* the segment has no data, is no probe, and closes no window */
	bool found;
};

/* The current packet. It is in a map, because the stack has no room beside that of layers. */
struct check {
	struct flow_id k; /* the client's direction */
	struct flow_id leg; /* the key of the client's leg, see http.h */
	struct segment s;
	struct question q;
	__u32 ip;     /* offset of the network header */
	__u32 flags;  /* of the point */
	int verdict;  /* of the rules about the server name */
	int relayed;  /* the verdict of http.h on the packet */
	__u32 probing;
	__u32 unpaired; /* see TARGET_PAIRED in proxy.h */
	__u64 endpoint;
	struct search search;
	struct walk w;
	struct hello fresh; /* never gets more than key, time and sequence numbers */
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

/* begin_check fills the check for a packet in this direction. It returns 0, or why it is unreadable. */
static __noinline int begin_check(struct __sk_buff *skb, struct check *x, __be32 self, __u32 dir)
{
	struct point *p = lookup_replaced(&policy_points, &self);
	struct flow_id k = {.hook = way(dir)};

	x->s = (struct segment){};
	x->q.self = self;
	x->ip = ip_at(dir);
	x->flags = p ? p->flags : 0;
	int unreadable = read_packet(skb, dir, &k, &x->s);
	if (way(dir) == EGRESS)
		x->k = k;
	else
		ct_reverse(&k, &x->k);
	return unreadable;
}

/* set_state writes both entries of the connection. name 0 leaves their name. */
static __noinline void set_state(const struct check *x, struct ct *c, __u8 state, __u64 name)
{
	struct ct *o = ct_opposite(c, &x->k);

	if (name)
		c->spare = name;
	c->hello = state;
	if (!o)
		return;
	if (name)
		o->spare = name;
	o->hello = state;
}

static __inline_always __u32 data_bytes(const struct segment *s)
{
	return s->end - s->seq - (s->flags & TCP_FIN);
}

static __inline_always struct hello *hello_find(const struct flow_id *k)
{
	return map_lookup(&tls_handshakes, k) ?: map_lookup(&tls_hellos, k);
}

/* An endpoint may use as many of the shared entries as stay free, and its own ones in any case. */
#define SHARED_HANDSHAKES 16384
#define OWN_HANDSHAKES 32

/* count_entries adds to an account of an endpoint, or with address 0 to that of all. It returns the sum. */
static __noinline __s64 count_entries(enum payer_flag account, __be32 addr, __s64 more)
{
	struct payer p = {addr, account};
	__s64 *used = account_of(&p);

	if (!used)
		return 0;
	__sync_fetch_and_add(used, more);
	return *used;
}

static __inline_always void refund_entry(enum payer_flag account, __be32 addr)
{
	count_entries(account, addr, -1);
	count_entries(account, 0, -1);
}

/* hello_add stores the first entry of a flow. */
static __noinline bool hello_add(const struct hello *h)
{
	enum { EXISTS = -17 };
	__s64 own = count_entries(HANDSHAKES, h->key.saddr, 1);
	__s64 all = count_entries(HANDSHAKES, 0, 1);
	long err = own <= OWN_HANDSHAKES || own <= SHARED_HANDSHAKES - all ? map_update(&tls_handshakes, &h->key, h, BPF_NOEXIST) : 1;

	if (!(int)err)
		return true;
	refund_entry(HANDSHAKES, h->key.saddr);
	return (int)err != EXISTS && !map_update(&tls_hellos, &h->key, h, BPF_NOEXIST);
}

/* hello_delete deletes the entry of a flow. The caller has its lock. */
static __noinline void hello_delete(const struct flow_id *k)
{
	if (map_delete(&tls_handshakes, k))
		map_delete(&tls_hellos, k);
	else
		refund_entry(HANDSHAKES, k->saddr);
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
