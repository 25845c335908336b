//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Steers the packets of mknetd's probe, and notes how far they come. ../../../trace/probe.go has their way.
 *
 * They take the routes and rules of real packets, but skip all code that counts, records or limits. None
 * reaches an endpoint or an uplink, so a forged one gains nothing.
 */

#ifndef MKNET_PROBE_H
#define MKNET_PROBE_H

#include "first_hop.h"
#include "guard.h"
#include "outcome.h"
#include "policy.h"

#define PROBE_MAX_BYTES 160 /* of a frame, also with an ICMP error around the packet */

/* The places that a probe has passed. */
enum probe_seen {
	PROBE_SENT_IN = 1 << 0,	  /* the host's link has passed it to a child's namespace */
	PROBE_REFLECTED = 1 << 1, /* the first hop has turned it around */
	PROBE_ENTERED = 1 << 2,	  /* the host's link has passed it to the host stack */
	PROBE_LEFT = 1 << 3,	  /* it has passed all rules and NAT, on its way to another machine */
	PROBE_TAKEN = 1 << 4,	  /* the host or another endpoint would have got it */
	PROBE_ANSWERED = 1 << 5,  /* its reply has reached the endpoint */
	PROBE_REFUSED = 1 << 6,	  /* a guard of our table has refused it, as the endpoint's settings demand */
	/* Its TTL or hop limit was below 2, so the next router would drop it. */
	PROBE_LEFT_LOW_TTL = 1 << 7, /* at PROBE_LEFT */
	PROBE_LINK_LOW_TTL = 1 << 8, /* at the link of an endpoint */
};

struct ports {
	__be16 source, destination;
};

struct probe {
	/* From mknetd. */
	__u64 token; /* the last bytes of each packet; 0: no packet is under way */
	struct address sender, peer;
	struct ports ports; /* as the endpoint sends them */
	__u32 inject;	    /* index of the link that must receive mknetd's next frame; 0: none */
	__u32 deep;	    /* packets of the peer go on to the first hop */
	__u32 ends_at_link; /* the request does not enter the host stack */
	__u32 for_resolver; /* the query of a link without an endpoint goes to the DNS proxy */

	/* From the programs. */
	__u32 seen;
	__u32 denial; /* of the sender's policy: reason | rule << 16 */
	/* The packet at PROBE_LEFT. At PROBE_TAKEN, left_to and left_ports are those in INPUT, or left_by is the link. */
	struct address left_from, left_to;
	struct ports left_ports;
	__u32 left_by, left_mark;
};

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct probe);
} trace_probe SEC(".maps");

static __inline_always struct probe *this_probe(void)
{
	__u32 only = 0;

	return map_lookup(&trace_probe, &only);
}

#define TO_INGRESS 1 /* BPF_F_INGRESS */
#define PORTS_AT (ipv6 ? 40 : 20)

/* has_low_ttl reads the TTL or hop limit of the IP header at an offset. */
static __inline_always bool has_low_ttl(struct __sk_buff *skb, __u32 at)
{
	__u8 hops;

	return !skb_load_bytes(skb, at + (ipv6 ? 7 : 8), &hops, sizeof(hops)) && hops < 2;
}

static __inline_always bool same_ports(struct ports a, __be16 source, __be16 destination)
{
	return a.source == source && a.destination == destination;
}

enum probe_kind {
	NO_PROBE,
	PROBE_ORDER, /* the request with swapped addresses, on its way to the first hop */
	PROBE_REQUEST,
	PROBE_REPLY,
	PROBE_OTHER, /* an error about one of these, the request behind NAT, or a late packet of an earlier probe */
};

/* is_reset is true for a TCP RST behind the IP header at an offset. */
static __inline_always bool is_reset(struct __sk_buff *skb, __u32 at)
{
	__u8 protocol, flags;

	if (skb_load_bytes(skb, at + (ipv6 ? 6 : 9), &protocol, sizeof(protocol)) || protocol != IPPROTO_TCP)
		return false;
	return !skb_load_bytes(skb, at + PORTS_AT + 13, &flags, sizeof(flags)) && flags & TCP_RST;
}

/*
 * probe_kind_at sorts a packet. A RST and the DNS proxy's reply have no token, so addresses and ports tell them.
 * Other endpoints may use the same ports towards the peer.
 */
__noinline int probe_kind_at(struct __sk_buff *skb, __u32 at)
{
	struct probe *p = this_probe();
	struct address from, to;
	struct ports ports;
	__u64 token;

	if (!p || !address_at(skb, at + SOURCE_AT, &from) || !address_at(skb, at + DESTINATION_AT, &to))
		return NO_PROBE;
	if (skb_load_bytes(skb, at + PORTS_AT, &ports, sizeof(ports)))
		return NO_PROBE;
	bool from_peer = same_address(&p->peer, &from);
	if (from_peer && same_address(&p->sender, &to) && same_ports(p->ports, ports.destination, ports.source))
		return PROBE_REPLY;
	bool as_left = same_address(&p->left_to, &to) && same_ports(p->left_ports, ports.source, ports.destination);
	if (as_left && is_reset(skb, at))
		return PROBE_OTHER;
	if (skb_load_bytes(skb, skb->len - sizeof(token), &token, sizeof(token)) || token != p->token)
		return NO_PROBE;
	if (ports.source != p->ports.source)
		return PROBE_OTHER;
	return from_peer ? PROBE_ORDER : PROBE_REQUEST;
}

/* probe_kind is probe_kind_at, and costs other packets next to nothing. */
static __inline_always int probe_kind(struct __sk_buff *skb, __u32 at)
{
	if (skb->len > PROBE_MAX_BYTES)
		return NO_PROBE;
	struct probe *p = this_probe();
	if (likely(!p || !p->token) || skb->protocol != ETHER_TYPE)
		return NO_PROBE;
	return probe_kind_at(skb, at);
}

/* probe_at_hop makes a request of an order, as if the child had sent it. */
static __inline_always int probe_at_hop(struct __sk_buff *skb, struct probe *p, int kind)
{
	const __u32 bytes = ipv6 ? 16 : 4;
	__u32 from_at = skb->cb[HOP_ETHERNET] + SOURCE_AT, to_at = skb->cb[HOP_ETHERNET] + DESTINATION_AT;
	struct address from, to;

	if (!skb->cb[HOP_TO_CHILD])
		return kind == PROBE_REQUEST && hop_kind(skb) == HOP_FREE ? NEXT : DROP;
	if (kind == PROBE_REPLY)
		p->seen |= PROBE_ANSWERED;
	if (kind != PROBE_ORDER)
		return DROP;
	if (skb_load_bytes(skb, from_at, &from, bytes) || skb_load_bytes(skb, to_at, &to, bytes))
		return DROP;
	if (skb_store_bytes(skb, from_at, &to, bytes, 0) || skb_store_bytes(skb, to_at, &from, bytes, 0))
		return DROP;
	p->seen |= PROBE_REFLECTED;
	return redirect(skb->ifindex, TO_INGRESS);
}

/* probe_to_link handles mknetd's own frames, and packets of the host stack. */
static __inline_always int probe_to_link(struct __sk_buff *skb, struct probe *p, int kind, __u32 flags, __be32 addr)
{
	__u32 inject = skb->ingress_ifindex ? 0 : p->inject;

	if (inject) {
		p->inject = 0;
		return redirect(inject, TO_INGRESS);
	}
	if (kind != PROBE_ORDER && skb->mark != MARK_CLEARED && !cleared(skb, flags, addr))
		return DROP;
	skb->mark = 0;
	if (p->deep && skb->cb[CB_HOOK] == TO_CHILD && (kind == PROBE_ORDER || kind == PROBE_REPLY)) {
		p->seen |= PROBE_SENT_IN;
		return NEXT;
	}
	if ((kind == PROBE_REQUEST || kind == PROBE_REPLY) && has_low_ttl(skb, ETH_HLEN))
		p->seen |= PROBE_LINK_LOW_TTL;
	if (kind == PROBE_REPLY)
		p->seen |= PROBE_ANSWERED;
	if (kind == PROBE_REQUEST) {
		p->seen |= PROBE_TAKEN;
		p->left_by = skb->ifindex;
	}
	return DROP;
}

/* probe_judge notes the verdict of the sender's policy on the request. where is IN_HOST, or 0 on a link. */
__noinline int probe_judge(struct __sk_buff *skb, __u32 where)
{
	struct probe *p = this_probe();
	struct flow_id k = {};
	struct segment s = {};

	if (!p || read_packet(skb, EGRESS | where, &k, &s))
		return 0;
	struct question q = {.self = k.saddr};
	k.hook = EGRESS;
	/* A link sees a query before its redirection, so the rules of may_resolve apply. */
	bool resolves = !where && k.dport == htons(DNS_PORT);
	int verdict = layers(about(&q, &k, false, 0), EGRESS | (resolves ? RESOLVING : 0));
	p->denial = verdict < 0 ? -verdict | (__u32)q.rule << 16 : 0;
	return 0;
}

/* probe_on_link stands in for the program of a hook. */
__noinline int probe_on_link(struct __sk_buff *skb, int kind)
{
	struct probe *p = this_probe();
	__u32 hook = skb->cb[CB_HOOK];
	__be32 addr = 0;

	if (!p)
		return DROP;
	if (hook == FIRST_HOP)
		return probe_at_hop(skb, p, kind);
	struct endpoint *ep = owner(skb, &addr); /* the stand-in's link has none */
	__u32 flags = ep ? ep->flags : 0;
	if (hook == TO_CHILD || hook == TO_CONTAINER)
		return probe_to_link(skb, p, kind, flags, addr);
	if (kind != PROBE_REQUEST)
		return DROP;
	if (p->ends_at_link) {
		probe_judge(skb, 0);
		if (p->ports.destination == htons(DNS_PORT) && may_query(addr, dns_pod, IPPROTO_UDP))
			p->denial = 0;
		p->seen |= PROBE_ENTERED;
		return DROP;
	}
	p->seen |= PROBE_ENTERED;
	/* Only our table releases a held packet, so none passes while probe_ends is flushed. */
	if (hold(skb, flags | EP_CHILD, addr, key_at(skb, ETH_HLEN + DESTINATION_AT)))
		return NEXT;
	p->seen |= PROBE_REFUSED;
	return DROP;
}

/* probe_skips is true for a probe at a hook of netfilter that would count or record it. */
static __inline_always bool probe_skips(struct __sk_buff *skb)
{
	__u32 hook = skb->cb[CB_HOOK];

	if (hook != HOST_EGRESS && hook != HOST_INGRESS && hook != GUARD_REFUSED && hook != BEYOND_SCAN_SHARE)
		return false;
	return probe_kind(skb, 0);
}

/* probe_in_stack stands in for those hooks. It notes their verdict, but a request that a policy denies goes on. */
__noinline int probe_in_stack(struct __sk_buff *skb)
{
	struct probe *p = this_probe();
	__u32 hook = skb->cb[CB_HOOK], link = skb->ingress_ifindex;

	if (!p)
		return 0;
	if (hook == GUARD_REFUSED) {
		p->seen |= PROBE_REFUSED;
		return 1;
	}
	if (hook == HOST_EGRESS && map_lookup(&attachments, &link) && probe_kind_at(skb, 0) == PROBE_REQUEST)
		probe_judge(skb, IN_HOST);
	return 0;
}

/* probe_ends matches a probe at the end of POSTROUTING or INPUT. Our table then drops it. */
SEC("socket")
int probe_ends(struct __sk_buff *skb)
{
	struct probe *p = this_probe();

	if (!p || probe_kind(skb, 0) == NO_PROBE)
		return false;
	if (!skb->ingress_ifindex || p->seen & PROBE_LEFT) /* the host's own error, or a reply that has gone astray */
		return true;
	address_at(skb, DESTINATION_AT, &p->left_to);
	skb_load_bytes(skb, PORTS_AT, &p->left_ports, sizeof(p->left_ports));
	if (skb->ifindex == skb->ingress_ifindex) {
		p->seen |= PROBE_TAKEN;
		return true;
	}
	address_at(skb, SOURCE_AT, &p->left_from);
	p->left_by = skb->ifindex;
	p->left_mark = skb->mark;
	if (has_low_ttl(skb, 0))
		p->seen |= PROBE_LEFT_LOW_TTL;
	p->seen |= PROBE_LEFT;
	return true;
}

#endif
