//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/* The ways in which a packet leaves a program on a link. Each counts it for its endpoint. */

#ifndef MKNET_OUTCOME_H
#define MKNET_OUTCOME_H

#include "guard.h"
#include "maps.h"
#include "ports.h"
#include "trace.h"

static __inline_always void count(__be32 addr, __u32 outcome, __u32 bytes)
{
	struct counters *c = map_lookup(&counts, &addr);

	if (likely(c)) {
		c->outcome[outcome].packets++;
		c->outcome[outcome].bytes += bytes;
	}
}

static __inline_always int drop(struct __sk_buff *skb, __be32 addr, __u32 outcome)
{
	count(addr, outcome, skb->len);
	return DROP;
}

static __inline_always int pass(struct __sk_buff *skb, __be32 addr, __u32 outcome)
{
	count(addr, outcome, skb->len);
	return NEXT;
}

/* ends sends the packet's outcome to the trace. */
static __inline_always void ends(__u32 why, __be32 addr, __u32 outcome)
{
	if (unlikely(tracing()))
		trace(why | outcome << 16, addr, 0);
}

/* refuse is drop for a packet that a trace may follow. */
static __noinline int refuse(struct __sk_buff *skb, __be32 addr, __u32 outcome)
{
	ends(DROPPED, addr, outcome);
	return drop(skb, addr, outcome);
}

/* owner finds the endpoint of the link, without using the packet's addresses. */
static __inline_always struct endpoint *owner(struct __sk_buff *skb, __be32 *addr)
{
	__u32 ifindex = skb->ifindex;
	struct attachment *a = map_lookup(&attachments, &ifindex);

	if (!a)
		return NULL;
	*addr = a->addr;
	struct endpoint *ep = map_lookup(&endpoints, addr);
	return ep && ep->ifindex == ifindex ? ep : NULL;
}

/* to_stack gives a packet of an endpoint to the host stack. */
__noinline int to_stack(struct __sk_buff *skb, __u32 flags, __be32 saddr, __be32 daddr)
{
	if (likely(flags & EP_GUARDED)) {
		note_served_port(skb); /* first, because hold hides the destination */
		if (unlikely(!hold(skb, flags, saddr, daddr)))
			return refuse(skb, saddr, DROP_POLICY);
	}
	ends(TO_STACK, saddr, STACK);
	return pass(skb, saddr, STACK);
}

#endif
