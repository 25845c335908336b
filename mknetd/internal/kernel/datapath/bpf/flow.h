//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Decides which flows between two pods of this node bypass the host stack.
 *
 * The host's conntrack and NAT do not see redirected packets. If the host translated a
 * connection (hostPort, service address), its replies must return through the host, or
 * they arrive with the wrong source. So a flow stays on its first path.
 */

#ifndef MKNET_FLOW_H
#define MKNET_FLOW_H

#include "maps.h"
#include "packet.h"

/*
 * Lifetime of a silent flow, in units of 2^30 ns. TCP: a packet of a forgotten
 * connection goes through the host stack, which is always correct. Other protocols: the
 * packet looks like a new flow, so we must remember longer than the host's conntrack,
 * at most 600 s by default (Documentation/networking/nf_conntrack-sysctl.rst).
 */
#define FLOW_TCP 80000
#define FLOW_OTHER 700

static __inline_always __u32 now(void)
{
	return ktime_get_coarse_ns() >> 30;
}

static __inline_always void flow_key(const struct tuple *t, struct flow_key *k)
{
	bool swap = t->saddr > t->daddr;

	*k = (struct flow_key){
		.addr = {swap ? t->daddr : t->saddr, swap ? t->saddr : t->daddr},
		.port = {swap ? t->dport : t->sport, swap ? t->sport : t->dport},
		.proto = t->proto,
		.ipv6 = ipv6,
	};
}

/* flow_find returns true if the map has the flow and it has not expired. */
static __inline_always bool flow_find(void *holder, const struct flow_key *k)
{
	struct flow *f = held_lookup(holder, k);

	if (!f)
		return false;
	__u32 t = now(), age = t - f->seen;
	if (age) {
		if (age > (k->proto == IPPROTO_TCP ? FLOW_TCP : FLOW_OTHER))
			return false;
		f->seen = t; /* at most once a second */
	}
	return true;
}

static __inline_always bool flow_set(void *holder, const struct flow_key *k)
{
	struct flow f = {.seen = now()};

	return held_update(holder, k, &f, BPF_ANY) == 0;
}

/*
 * flow_redirects returns true if a packet between two pods of this node may bypass the
 * host stack.
 */
static __inline_always bool flow_redirects(struct __sk_buff *skb, const struct tuple *t)
{
	struct flow_key k;

	if (unlikely(t->icmp_error)) {
		struct tuple q;

		/*
		 * If the host translated the flow, it must translate the packet inside the
		 * error too. The host's firewall drops a forged error.
		 */
		if (!quoted(skb, t, &q))
			return false;
		flow_key(&q, &k);
		return flow_find(&flows_holder, &k);
	}
	flow_key(t, &k);
	if (likely(flow_find(&flows_holder, &k)))
		return true;
	return t->begins && !flow_find(&delivered_holder, &k) && flow_set(&flows_holder, &k);
}

/*
 * flow_delivered remembers that the host stack delivered this flow. A redirected TCP
 * connection stays redirected, although single packets may take the host stack (too
 * long, TTL of 1). Only a SYN moves it, because it opens a new connection. With other
 * protocols the latest path wins.
 */
static __inline_always void flow_delivered(const struct tuple *t)
{
	struct flow_key k;

	if (!t->ports || t->icmp_error)
		return;
	flow_key(t, &k);
	if (flow_find(&delivered_holder, &k) || (t->proto == IPPROTO_TCP && !t->begins && flow_find(&flows_holder, &k)))
		return;
	held_delete(&flows_holder, &k);
	flow_set(&delivered_holder, &k);
}

#endif
