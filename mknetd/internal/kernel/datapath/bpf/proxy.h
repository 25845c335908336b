//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/* Judges the targets of requests to the company's proxy. Package listed mirrors the layout; never change it. */

#ifndef MKNET_PROXY_H
#define MKNET_PROXY_H

#include "http.h"

/* It follows a struct request, whose server is the target if that is an address, and else the proxy. */
struct target {
	__be16 port;
	__u8 unchecked; /* a tls or http rule is not enough */
	__u8 quiet;	/* no record */
};

#define TARGET_AT (ETH_HLEN + __builtin_offsetof(struct request, fault) + sizeof(__u16))

/* The addresses at which the proxy may find the target follow a struct target. */
struct target_address {
	struct address address;
	__u32 flags;
};

enum target_flag {
	TARGET_PRIVATE = PRIVATE,
	TARGET_UNKNOWN = 1 << 1, /* the name has no answer, so the address is the proxy's */
	TARGET_CLOSED = 1 << 2,	 /* no rule opens it: the host, an endpoint, the metadata service */
	TARGET_REFUSED = 1 << 3, /* the endpoint could not resolve the name */
	TARGET_PAIRED = 1 << 4,	 /* the name counts only if the endpoint has resolved it to this address */
};

enum target_limit { TARGET_ADDRESSES = 128 };

/* In a record's result, beside OF_REQUEST: it is about a target. */
#define PROXIED 0x200

/* For a name without an answer, rules see this public address of AS112 (RFC 7534), which gets no packet. */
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
	k->dport = port;
	x->q.self = k->saddr;
	struct point *p = lookup_replaced(&policy_points, &x->q.self);
	x->flags = p ? p->flags : 0;
	return true;
}

/*
 * judge_site asks the rules as for a direct connection to one address. Without a name, those count that the endpoint
 * has resolved to it. The tiers of a cluster have judged the proxy's address.
 */
static __noinline int judge_site(struct check *x, __u32 flags)
{
	struct name *n = name_of(ASKED, 0);

	if (!n)
		return -NO_TABLE;
	if (flags & TARGET_UNKNOWN) {
		x->q.peer = ANY_SITE;
		x->q.address = mapped(ANY_SITE);
		x->q.class = 0;
	}
	if (n->length && (!(flags & TARGET_PAIRED) || resolved_name(0))) {
		x->q.kept = n->hash[0] | (flags & TARGET_PRIVATE);
		x->q.unresolved = true;
		x->q.only_kept = true;
	}
	__u32 legend = x->q.legend;
	int verdict = layers(&x->q, EGRESS | WITHOUT_CLUSTER);
	x->q.legend = legend; /* ask clears it for the proxy's own address */
	x->q.address = x->k.peer;
	return verdict;
}

/* judge_address puts the verdict on the address number i into the check. It returns true if the next one matters. */
__noinline int judge_address(struct __sk_buff *skb, __u32 i, __u32 unchecked)
{
	struct check *x = this_check();
	struct target_address a;

	if (!x)
		return false;
	if (skb_load_bytes(skb, TARGET_AT + sizeof(struct target) + i * sizeof(a), &a, sizeof(a))) {
		if (i)
			return false;
		a = (struct target_address){x->k.peer, x->w.name[0].length ? TARGET_UNKNOWN : 0};
	}
	x->k.peer = a.address;
	x->k.daddr = a.address.w[0] ? 0 : a.address.w[3];
	ask_about(x);
	x->verdict = judge_site(x, a.flags);
	if (x->verdict > 0 && (a.flags & TARGET_REFUSED || (x->q.tls && unchecked) || x->q.to_proxy)) {
		x->verdict = -GROUP_DROP;
		x->q.rule = NO_RULE;
	}
	if (a.flags & TARGET_CLOSED && !by_denial(&x->q, x->verdict))
		x->verdict = -RECORD_FIREWALL;
	x->unpaired = a.flags & TARGET_PAIRED && !x->q.unresolved;
	return x->verdict > 0;
}

/* judge_target is like judge_request. The rules must allow each address, because the proxy chooses among them. */
__noinline int judge_target(struct __sk_buff *skb)
{
	struct check *x = this_check();
	struct name *n = name_of(ASKED, 0);
	struct target t;
	__u16 fault;

	if (!x || !n || skb_load_bytes(skb, TARGET_AT, &t, sizeof(t)) || !read_target(skb, x, t.port) ||
	    skb_load_bytes(skb, REQUEST_AT(name), n, sizeof(*n)) || skb_load_bytes(skb, REQUEST_AT(fault), &fault, sizeof(fault)))
		return DROP;
	for (int i = 0; i < TARGET_ADDRESSES && judge_address(skb, i, t.unchecked); i++)
		;
	if (x->unpaired && !fault)
		fault = HELLO_UNPAIRED;
	if (x->verdict > 0 && fault) {
		x->verdict = spares_unknown_names(x) ? AUDITED : -GROUP_DROP;
		x->q.rule = NO_RULE;
	}
	if (!t.quiet)
		record_hello(fault | PROXIED, 0);
	return x->verdict > 0 ? TAKEN : DROP;
}

#define MAX_PROXIES 8

/* One for each entry of the key proxy. The resolver puts it into http_proxies once that has the entry's addresses. */
volatile const struct proxy proxy_markers[MAX_PROXIES] = {};

enum { NO_PROXY, KNOWN_PROXY, UNKNOWN_PROXY };

/* proxy_of_flow says whether the check's connection leads to the proxy. While an entry is unknown, each on its port may. */
__noinline int proxy_of_flow(void)
{
	struct check *x = this_check();
	int found = NO_PROXY;

	if (!x || !(x->flags & POINT_PROXY))
		return NO_PROXY;
	for (int i = 0; i < MAX_PROXIES && proxy_markers[i].key; i++) {
		if (proxy_markers[i].key != rules_key(&x->k, false))
			continue;
		if (!map_lookup(&http_proxies, (const void *)&proxy_markers[i]))
			return UNKNOWN_PROXY;
		found = KNOWN_PROXY;
	}
	return found && is_proxy(about(&x->q, &x->k, false, 0)) ? KNOWN_PROXY : NO_PROXY;
}

#endif
