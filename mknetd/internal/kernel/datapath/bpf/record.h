//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Records the verdicts on new flows and on queries, for `mknetd flows`. All builds
 * share these maps, so never change a layout in this file. Package flowring mirrors it.
 */

#ifndef MKNET_RECORD_H
#define MKNET_RECORD_H

#include "maps.h"
#include "names_maps.h"
#include "packet.h"
#include "patterns.h"
#include "rejection.h"

static __u64 (*ktime_get_boot_ns)(void) = (void *)125; /* Linux 5.8 */
static __u64 (*ringbuf_query)(void *map, __u64 what) = (void *)134;

enum { RB_AVAIL_DATA, RB_RING_SIZE, RB_CONS_POS };
#define RB_NO_WAKEUP 1

/* A flow of one endpoint. Packets of both directions have the same key. */
struct record_key {
	__u64 endpoint; /* the id in struct endpoint */
	__be32 peer[4]; /* IPv4 is ::ffff:a.b.c.d */
	__be16 own_port, peer_port;
	__u32 proto; /* of a query: its type */
};

/* Flags of a record. They share 16 bits with the enum reason. */
enum record_flag {
	RECORD_DENIED = 1 << 10,
	RECORD_INGRESS = 1 << 11, /* the peer began the flow */
	RECORD_REVOKED = 1 << 12,
	RECORD_MIDSTREAM = 1 << 13,
	RECORD_QUERY = 1 << 14,
	RECORD_PRIVATE = 1 << 15, /* a rule for the name needs "private: true" */
};

struct record {
	struct record_key key;
	__u64 time;   /* CLOCK_BOOTTIME, ns */
	__u32 what;   /* reason | flags | rule << 16 */
	__u32 legend; /* of the point: tells the daemon the names of the rules */
	__u32 length; /* of text */
	__u32 shared; /* not 0: the peer has more names, and the daemon looks them up. Of a query: its note */
	__u64 text[]; /* the name; room for 0, SHORT_TEXT or LONG_TEXT bytes */
};

#define SHORT_TEXT 40
#define LONG_TEXT 256

/* The last record of a flow. */
struct record_seen {
	__u32 time;    /* of the last judged packet, see name_clock */
	__u32 seq;     /* of the SYN */
	__u32 verdict; /* RECORD_DENIED, RECORD_INGRESS */
	__u32 spare;
};

/* The daemon adds a share for each recorded endpoint, and one with id 0 for the sum of losses. */
struct record_share {
	__u64 read; /* the daemon's position in the ring when used began to count */
	__u64 used; /* bytes */
	__u64 lost; /* records */
};

/* The inner maps exist only after the node's first recorded endpoint. */
HOLDER(ring_holder, __uint(type, BPF_MAP_TYPE_RINGBUF); __uint(max_entries, 65536);)
HOLDER(seen_holder, __uint(type, BPF_MAP_TYPE_LRU_HASH); __uint(max_entries, 1);
       __uint(key_size, sizeof(struct record_key)); __uint(value_size, sizeof(struct record_seen));)
HOLDER(share_holder, __uint(type, BPF_MAP_TYPE_HASH); __uint(max_entries, 1); __uint(map_flags, BPF_F_NO_PREALLOC);
       __uint(key_size, sizeof(__u64)); __uint(value_size, sizeof(struct record_share));)

/* Bytes of the ring that an endpoint gets beside any flood. The last quarter is kept for this. */
#define SMALL_SHARE 2048

/*
 * record_reserve returns room for a record, or counts a loss. An endpoint may use twice as
 * much of the ring as stays free. size must be a constant.
 */
static __inline_always struct record *record_reserve(__u64 endpoint, __u32 size)
{
	struct record_share *share = held_lookup(&share_holder, &endpoint);

	if (!share)
		return NULL;
	void *ring = held_map(&ring_holder);
	if (!ring)
		return NULL;
	__u64 read = ringbuf_query(ring, RB_CONS_POS);
	if (share->read != read) { /* the daemon always empties the ring */
		share->read = read;
		share->used = 0;
	}
	if (share->used < SMALL_SHARE || share->used / 2 + ringbuf_query(ring, RB_AVAIL_DATA) < ringbuf_query(ring, RB_RING_SIZE) / 4 * 3) {
		struct record *r = ringbuf_reserve(ring, size, 0);
		if (r) {
			__sync_fetch_and_add(&share->used, size + 8); /* with the ring's header */
			r->time = ktime_get_boot_ns();
			r->length = r->shared = 0;
			return r;
		}
	}
	__sync_fetch_and_add(&share->lost, 1);
	endpoint = 0;
	share = held_lookup(&share_holder, &endpoint);
	if (share)
		__sync_fetch_and_add(&share->lost, 1);
	return NULL;
}

/* After this many silent ticks of name_clock, a datagram begins a new flow, as in conntrack.h. */
#define DATAGRAM_TICKS 27

/*
 * record_repeats returns true if the flow has its record already. Conntrack cannot tell: it
 * has no entry for a denied flow, or for the late packets of a closed connection.
 */
static __inline_always bool record_repeats(const struct record_key *k, __u32 seq, __u32 what)
{
	struct record_seen now = {name_clock(), seq, what & (RECORD_DENIED | RECORD_INGRESS)};
	void *map = held_map(&seen_holder);

	if (!map)
		return false;
	struct record_seen *last = map_lookup(map, k);
	if (!last) {
		map_update(map, k, &now, BPF_ANY);
		return false;
	}
	if (what & RECORD_MIDSTREAM)
		return true;
	bool same = last->verdict == now.verdict;
	if (!(what & RECORD_REVOKED))
		same = same && (k->proto == IPPROTO_TCP ? last->seq == seq : now.time - last->time < DATAGRAM_TICKS);
	*last = now;
	return same;
}

static __inline_always void record_write(const struct record_key *k, __u32 what, __u32 legend, const struct name *n, __u32 room)
{
	struct record *r = record_reserve(k->endpoint, sizeof(*r) + room);

	if (!r)
		return;
	r->key = *k;
	r->what = what;
	r->legend = legend;
	if (room) {
		r->length = n->length;
		__builtin_memcpy(r->text, __builtin_assume_aligned(n->text, 8), room);
		struct learned *l = learned_find(k->endpoint, (const void *)k->peer);
		if (l)
			r->shared = l->name[1].id != 0;
	}
	ringbuf_submit(r, RB_NO_WAKEUP); /* the daemon reads in batches */
}

static __inline_always __u32 record_what(const struct flow_id *k, const struct segment *s, const struct question *q, __u32 dir, int verdict)
{
	__u32 what = (verdict < 0 ? -verdict | RECORD_DENIED : verdict) | (__u32)q->rule << 16;

	what |= (dir & INGRESS) * (RECORD_INGRESS / INGRESS) | (q->name & LEARNED_PRIVATE) * RECORD_PRIVATE;
	if (dir & RECORD_REVOKED)
		return what | RECORD_REVOKED;
	return k->proto == IPPROTO_TCP && (s->flags & (TCP_SYN | TCP_ACK)) != TCP_SYN ? what | RECORD_MIDSTREAM : what;
}

/* record_new records a flow, unless it has its record. It is global, so that the verifier checks it once. */
__noinline int record_new(const struct flow_id *flow, const struct segment *s, const struct question *q, __u32 dir, int verdict)
{
	if (!flow)
		return 0;
	opaque(s); /* else clang may OR two pointers to test both, which Linux 6.1 refuses */
	if (!s)
		return 0;
	opaque(q);
	if (!q)
		return 0;
	__u32 what = record_what(flow, s, q, dir, verdict);
	struct record_key k = {.peer = {0, 0, 0xffff0000, flow->daddr}, .own_port = flow->sport, .peer_port = flow->dport, .proto = flow->proto};
	__be32 self = flow->saddr;

	if (flow->hook == INGRESS) {
		self = flow->daddr;
		k.peer[3] = flow->saddr;
		k.own_port = flow->dport;
		k.peer_port = flow->sport;
	}
	if (ipv6)
		__builtin_memcpy(k.peer, &flow->peer, sizeof(k.peer));
	struct endpoint *ep = map_lookup(&endpoints, &self);
	if (!ep)
		return 0;
	k.endpoint = ep->id;
	if (record_repeats(&k, s->seq, what))
		return 0;
	/* Copy the text, because the name may be evicted before the daemon reads the record. */
	struct name *n = q->name ? name_find(k.endpoint, q->name & ~1ULL) : NULL;
	if (!n)
		record_write(&k, what, q->legend, NULL, 0);
	else if (n->length <= SHORT_TEXT)
		record_write(&k, what, q->legend, n, SHORT_TEXT);
	else
		record_write(&k, what, q->legend, n, LONG_TEXT);
	return 0;
}

/*
 * record_flow records the verdict on q. dir is the direction in which the flow began, with
 * RECORD_REVOKED if conntrack knows the flow.
 */
static __inline_always void record_flow(const struct flow_id *k, const struct segment *s, const struct question *q, __u32 dir, int verdict)
{
	if (unlikely(q->legend))
		record_new(k, s, q, dir, verdict);
}

/* record_query records the verdict of the SecurityGroups on a query. The packet is its struct name. */
__noinline int record_query(struct __sk_buff *skb, __u64 endpoint, __u32 type, __u32 legend, __u32 what)
{
	struct record *r = legend ? record_reserve(endpoint, sizeof(*r) + LONG_TEXT) : NULL;

	if (!r)
		return 0;
	r->key = (struct record_key){.endpoint = endpoint, .proto = type};
	r->what = what | RECORD_QUERY;
	r->legend = legend;
	/* Both structs end alike, so the name's spare becomes the note. After an error all is zero. */
	skb_load_bytes(skb, __builtin_offsetof(struct name, length), &r->length, 8 + LONG_TEXT);
	ringbuf_submit(r, RB_NO_WAKEUP);
	return 0;
}

/* Notes of a query; see flowring.Note. */
#define NOTE_TOO_SOON 2
#define NOTE_HIDDEN 5

static __inline_always void record_too_soon(__be32 self)
{
	struct point *p = map_lookup(&policy_points, &self);
	struct record *r = p && p->legend ? record_reserve(id_of(self), sizeof(*r)) : NULL;

	if (!r)
		return;
	r->key = (struct record_key){.endpoint = id_of(self)};
	r->what = RECORD_QUERY | RECORD_DENIED;
	r->legend = 0;
	r->shared = NOTE_TOO_SOON;
	ringbuf_submit(r, RB_NO_WAKEUP);
}

/* record_refusal records a packet that our table drops for this reason, and not by policy. */
static __inline_always int record_refusal(struct __sk_buff *skb, int why)
{
	__u32 ifindex = skb->ingress_ifindex;
	struct attachment *a = map_lookup(&attachments, &ifindex);
	struct flow_id k = {};
	struct segment s = {};

	if (!a)
		return true;
	struct point *p = map_lookup(&policy_points, &a->addr);
	if (!p)
		return true;
	if (why == RECORD_FIREWALL)
		swap_rejection(skb, p->flags & POINT_REJECT);
	struct question q = {.legend = p->legend};
	if (!q.legend || read_packet(skb, EGRESS | IN_HOST, &k, &s) || k.saddr != a->addr || s.error || s.flags & TCP_RST)
		return true;
	k.hook = EGRESS;
	record_flow(&k, &s, &q, EGRESS, -why);
	return true;
}

/*
 * at_refused records a packet that the guard drops before policy sees it, and notes whether it gets
 * an error. As a match it is always true.
 */
__noinline int at_refused(struct __sk_buff *skb)
{
	return record_refusal(skb, RECORD_FIREWALL);
}

#endif
