//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Flows that policy has admitted. Each has two entries, one for each direction. An
 * entry is valid only for the rules (epoch) and the peer's class with which it was
 * admitted. See POLICY.md, "Conntrack".
 */

#ifndef MKNET_CONNTRACK_H
#define MKNET_CONNTRACK_H

#include "maps.h"
#include "packet.h"
#include "policy_maps.h"

/* Most entries for one payer. The daemon sets it when it loads the programs. */
volatile const __s64 flow_share = 1;

static __inline_always __u64 ttl(__u8 proto, __u8 state)
{
	switch (proto) {
	case IPPROTO_TCP:
		return state == CT_NEW ? 30 * SECOND : state == CT_ESTABLISHED ? 3600 * SECOND : 60 * SECOND;
	case IPPROTO_UDP:
		return state == CT_ESTABLISHED ? 60 * SECOND : 30 * SECOND;
	case IPPROTO_ICMP:
		return 30 * SECOND;
	}
	return 120 * SECOND;
}

/* ct_find returns the entry of k, or NULL if there is none or it has expired. */
static __inline_always struct ct *ct_find(const struct ct_key *k, __u64 time)
{
	struct ct *c = map_lookup(&policy_conntrack, k);

	/* Signed, because the clocks of two CPUs may differ by a tick. */
	if (!c || (long long)(time - c->seen) > (long long)ttl(k->proto, c->state))
		return NULL;
	return c;
}

static __inline_always void ct_reverse(const struct ct_key *k, struct ct_key *r)
{
	*r = (struct ct_key){
		.saddr = k->daddr,
		.daddr = k->saddr,
		.sport = k->dport,
		.dport = k->sport,
		.proto = k->proto,
		.hook = EGRESS + INGRESS - k->hook,
		.scope = k->scope,
	};
}

/* ct_delete deletes the entries of both directions; c is the entry of k. */
static __inline_always void ct_delete(const struct ct_key *k, const struct ct *c, const struct ct_key *r)
{
	__s64 *used = map_lookup(&policy_shares, &c->payer);

	if (!map_delete(&policy_conntrack, k) && used)
		__sync_fetch_and_add(used, -2);
	map_delete(&policy_conntrack, r);
}

/*
 * ct_begins returns true if the packet opens a new flow with the same addresses and
 * ports as the old flow c. Such a packet needs a new verdict.
 */
static __inline_always bool ct_begins(const struct ct *c, const struct segment *s)
{
	if ((s->flags & (TCP_SYN | TCP_ACK | TCP_RST)) == TCP_SYN)
		return c->flags & CT_REPLY || c->state != CT_NEW;
	return s->request && c->flags & CT_REPLY;
}

/*
 * ct_reset returns true if the receiver would accept this RST; o is the entry of the
 * other direction.
 */
static __inline_always bool ct_reset(const struct ct *o, const struct segment *s)
{
	if (o->flags & CT_ACK)
		return s->seq - o->ack < (o->window ?: 1);
	return s->flags & TCP_ACK && o->ack && s->ack == o->ack; /* answers a SYN */
}

static __inline_always void ct_acknowledge(struct ct *c, const struct segment *s)
{
	__u32 window = s->flags & TCP_SYN ? s->window : (__u32)s->window << (c->scale & 15);

	if (!(c->flags & CT_ACK) || (__s32)(s->ack - c->ack) > 0) {
		c->ack = s->ack;
		c->window = window;
		c->flags |= CT_ACK;
	} else if (s->ack == c->ack && c->window != window) {
		c->window = window;
	}
}

/* ct_tcp updates the connection's state; c is the entry of the packet's direction. */
static __inline_always void ct_tcp(const struct ct_key *k, struct ct *c, const struct segment *s)
{
	const __u8 changes = TCP_SYN | TCP_RST | TCP_FIN;
	struct ct_key r;
	struct ct *o;

	if (s->flags & TCP_ACK && !(s->flags & TCP_RST))
		ct_acknowledge(c, s);
	bool opens = c->state == CT_NEW && (s->flags & (TCP_ACK | TCP_SYN)) == TCP_ACK;
	bool closes = c->flags & CT_FIN;
	if (likely(!(s->flags & changes) && !opens && !closes))
		return;
	ct_reverse(k, &r);
	o = map_lookup(&policy_conntrack, &r);
	if (!o)
		return;
	if (s->flags & TCP_RST) {
		if (ct_reset(o, s))
			ct_delete(k, c, &r);
		return;
	}
	if (s->flags & TCP_SYN) {
		c->scale = s->scale == NO_SCALE ? 0 : s->scale;
		if (s->scale == NO_SCALE && s->flags & TCP_ACK)
			o->scale = 0; /* RFC 7323, section 2.2: both sides scale, or none */
		if (!(s->flags & TCP_ACK) && !(c->flags & CT_ACK))
			c->ack = s->seq + 1;
		return;
	}
	if (opens)
		c->state = o->state = CT_ESTABLISHED;
	if (s->flags & TCP_FIN && !closes) {
		c->fin = s->end;
		c->flags |= CT_FIN;
		c->state = o->state = CT_FIN_WAIT;
	}
	/* The connection is over when each side has acknowledged the other's FIN. */
	if (closes && o->flags & CT_FIN && s->flags & TCP_ACK && (__s32)(s->ack - o->fin) >= 0 &&
	    o->flags & CT_ACK && (__s32)(o->ack - c->fin) >= 0)
		ct_delete(k, c, &r);
}

/*
 * ct_refresh keeps both directions alive. It writes at most once a second, and always
 * for the first answer, because an answered flow lives longer.
 */
static __inline_always void ct_refresh(const struct ct_key *k, struct ct *c, __u64 time)
{
	struct ct_key r;

	bool answers = c->flags & CT_REPLY && !c->state;

	if (likely(!answers && (long long)(time - c->seen) < (long long)SECOND))
		return;
	if (answers)
		c->state = CT_ESTABLISHED;
	c->seen = time;
	ct_reverse(k, &r);
	struct ct *o = map_lookup(&policy_conntrack, &r);
	if (o) {
		o->seen = time;
		if (answers)
			o->state = CT_ESTABLISHED;
	}
}

/* ct_pays sets p to the payer of the new flow k; own: the node itself began the flow. */
static __inline_always void ct_pays(const struct ct_key *k, bool own, struct payer *p)
{
	if (k->hook == EGRESS || map_lookup(&endpoints, &k->saddr))
		*p = (struct payer){.addr = k->saddr, .way = EGRESS};
	else if (!own)
		*p = (struct payer){.addr = k->daddr, .way = INGRESS};
}

/* Why a new flow is allowed. */
struct admission {
	__u32 epoch, class;
	__u16 own;   /* the node itself began the flow */
	__u16 probe; /* and no rule allows it */
};

/*
 * ct_admit writes both entries. It returns 0, CT_LIMIT if the payer has too many
 * entries, or CT_FULL if the map is full.
 */
__noinline int ct_admit(const struct ct_key *k, const struct segment *s, const struct admission *a)
{
	if (!k || !s || !a)
		return CT_FULL;
	struct ct c = {.seen = ktime_get_coarse_ns(), .attach_epoch = a->epoch, .peer_class = a->class};
	__s64 *used = NULL;
	struct ct_key r;

	ct_pays(k, a->own, &c.payer);
	if (c.payer.way && !map_lookup(&policy_conntrack, k)) {
		used = map_lookup(&policy_shares, &c.payer);
		if (!used) {
			map_update(&policy_shares, &c.payer, &c.spare, BPF_NOEXIST);
			used = map_lookup(&policy_shares, &c.payer);
		}
		if (used && *used >= flow_share)
			return CT_LIMIT;
	}
	ct_reverse(k, &r);
	if (k->proto == IPPROTO_TCP) {
		c.state = (s->flags & (TCP_SYN | TCP_ACK)) == TCP_SYN ? CT_NEW : CT_ESTABLISHED;
		if (s->flags & TCP_FIN)
			c.state = CT_FIN_WAIT;
	}
	c.flags = CT_REPLY | (a->probe ? CT_PROBE : 0);
	if (map_update(&policy_conntrack, &r, &c, BPF_ANY))
		return CT_FULL;
	c.flags &= CT_PROBE;
	if (k->proto == IPPROTO_TCP) {
		if (s->flags & TCP_ACK) {
			c.ack = s->ack;
			c.window = s->window;
			c.flags |= CT_ACK;
		} else if (s->flags & TCP_SYN) {
			c.ack = s->seq + 1;
		}
		if (s->flags & TCP_FIN) {
			c.fin = s->end;
			c.flags |= CT_FIN;
		}
		if (s->flags & TCP_SYN && s->scale != NO_SCALE)
			c.scale = s->scale;
	}
	if (map_update(&policy_conntrack, k, &c, BPF_ANY)) {
		map_delete(&policy_conntrack, &r);
		return CT_FULL;
	}
	if (used)
		__sync_fetch_and_add(used, 2);
	return 0;
}

#endif
