//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Keeps the networks of Docker and podman apart from each other and from pods, as their bridges
 * would be. Packets between two networks never take the shortcut of from_container, because only
 * the host's conntrack tells a new flow from a reply or a published port. The chain "unpublished"
 * asks may_enter, and without that chain cleared (guard.h) lets no such packet in.
 */

#ifndef MKNET_ISOLATION_H
#define MKNET_ISOLATION_H

#include "outcome.h"
#include "policy.h"

/* invited is true if an operator's ingress rule of the receiver allows the packet. */
static __inline_always bool invited(struct __sk_buff *skb, __be32 self, __u32 flags)
{
	struct point *p = map_lookup(&policy_points, &self);
	struct flow_id k = {.hook = INGRESS};
	struct question q = {.self = self};
	struct segment s = {};

	if (!p)
		return false;
	__u32 table = once(p->table[1][TIER_GROUPS]);
	if (once(p->address) != self || read_packet(skb, INGRESS | IN_HOST, &k, &s))
		return false;
	set_question(&q, &k, false, 0);
	int found = look(table, peer_key(&q, table), port_key(&q), q.class);
	if (found < 0 || found >> 2 == NO_RULE || (found & 3) == DENY)
		return false;
	if (!(flags & EP_PUBLISHES))
		return true;
	/* The rules for published ports are mknetd's own. They match every sender, so also the address 0. */
	q = (struct question){.key = q.key};
	int for_all = look(table, peer_key(&q, table), port_key(&q), 0);
	return for_all >= 0 && for_all != found;
}

/* at_may_enter matches a new flow between two endpoints, unless it crosses into a closed network. */
__noinline int at_may_enter(struct __sk_buff *skb)
{
	__be32 saddr = key_at(skb, SOURCE_AT), daddr = key_at(skb, DESTINATION_AT);
	struct endpoint *src = map_lookup(&endpoints, &saddr);
	__u64 from = src ? src->network : 0;
	struct endpoint *dst = map_lookup(&endpoints, &daddr);

	if (!dst) /* the host may route more addresses to a pod */
		return !from;
	return dst->network == from || dst->flags & EP_OPEN_NETWORK || invited(skb, daddr, dst->flags);
}

/* host_to_container matches the host's own packets to a container of Docker or podman. */
SEC("socket")
int host_to_container(struct __sk_buff *skb)
{
	__be32 daddr = key_at(skb, DESTINATION_AT);
	struct endpoint *dst = map_lookup(&endpoints, &daddr);

	return !skb->ingress_ifindex && dst && dst->network;
}

/*
 * record_multicast records a container's UDP to a group or to 255.255.255.255. A bridge would
 * deliver it to the siblings, so their user needs to see why it is lost.
 */
__noinline int record_multicast(struct __sk_buff *skb)
{
	__be32 self = 0;
	struct endpoint *ep = owner(skb, &self);
	struct flow_id k = {.hook = EGRESS};
	struct segment s = {};

	if (!ep || !ep->network)
		return 0;
	struct point *p = map_lookup(&policy_points, &self);
	if (!p)
		return 0;
	struct question q = {.legend = p->legend};
	if (read_packet(skb, EGRESS, &k, &s) || k.proto != IPPROTO_UDP || (ipv6 && (__u8)k.peer.w[0] != 0xff))
		return 0;
	k.saddr = self; /* in IPv6 the source may be link-local */
	record_flow(&k, &s, &q, EGRESS, -RECORD_FIREWALL);
	return 0;
}

#endif
