//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/* Judges the targets of requests to the company's proxy. Package listed mirrors the layout; never change it. */

#ifndef MKNET_PROXY_H
#define MKNET_PROXY_H

#include "http.h"

/* It follows a struct request. If that has no name and no fault, its server is the target; else that is the proxy. */
struct target {
	__be16 port;
	__u8 unchecked; /* a tls or http rule is not enough */
	__u8 quiet;	/* no record */
};

#define TARGET_AT (ETH_HLEN + __builtin_offsetof(struct request, fault) + sizeof(__u16))

/* In a record's result, beside OF_REQUEST: it is about a target. */
#define PROXIED 0x200

/* Only the proxy knows the address of a name. So rules see this public one of AS112 (RFC 7534), which gets no packet. */
#define ANY_SITE __builtin_bswap32(0xc0af3001)

static __inline_always bool is_for_proxy(struct __sk_buff *skb)
{
	__be16 port;

	return !skb_load_bytes(skb, TARGET_AT, &port, sizeof(port)) && port;
}

/* read_target is read_request for a target, whose family may differ from the client's. */
static __noinline bool read_target(struct __sk_buff *skb, struct check *x, __be16 port)
{
	struct flow_id *k = &x->k;
	struct address client;

	if (!read_request(skb, x) || skb_load_bytes(skb, REQUEST_AT(name.owner), &client, sizeof(client)) ||
	    skb_load_bytes(skb, REQUEST_AT(server), &k->peer, sizeof(k->peer)))
		return false;
	k->saddr = client.w[0] ? key_of(&client) : client.w[3];
	k->daddr = k->peer.w[0] ? 0 : k->peer.w[3];
	k->dport = port;
	x->q.self = k->saddr;
	struct point *p = lookup_replaced(&policy_points, &x->q.self);
	x->flags = p ? p->flags : 0;
	return true;
}

/* judge_site returns the verdict on the request's name. The tiers of a cluster have judged the proxy's address. */
static __noinline int judge_site(struct __sk_buff *skb, struct check *x)
{
	struct name *n = name_of(ASKED, 0);

	if (!n || skb_load_bytes(skb, REQUEST_AT(name), n, sizeof(*n)))
		return -NO_TABLE;
	x->q.peer = ANY_SITE;
	x->q.address = mapped(ANY_SITE);
	x->q.class = 0;
	x->q.kept = n->hash[0];
	x->q.unresolved = true;
	int verdict = layers(&x->q, EGRESS | (x->flags & NAMES_IN(TIER_ACL) ? WITHOUT_CLUSTER : ONLY_LIST));
	x->q.address = x->k.peer;
	return verdict;
}

/* judge_target is like judge_request. With a name, a fault is that of a tunnel's first bytes. */
__noinline int judge_target(struct __sk_buff *skb)
{
	struct check *x = this_check();
	struct target t;
	__u16 fault;

	if (!x || skb_load_bytes(skb, TARGET_AT, &t, sizeof(t)) || !read_target(skb, x, t.port) ||
	    skb_load_bytes(skb, REQUEST_AT(fault), &fault, sizeof(fault)))
		return DROP;
	ask_about(x);
	x->q.only_kept = true;
	if (x->w.name[0].length)
		x->verdict = judge_site(skb, x);
	else if (!fault)
		x->verdict = layers(&x->q, EGRESS | WITHOUT_CLUSTER);
	if (x->verdict > 0 && (fault || (x->q.tls && t.unchecked) || x->q.to_proxy)) {
		x->verdict = fault && x->flags & POINT_AUDIT ? AUDITED : -GROUP_DROP;
		x->q.rule = NO_RULE;
	}
	if (!t.quiet)
		record_hello(fault | PROXIED, 0);
	return x->verdict > 0 ? TAKEN : DROP;
}

#endif
