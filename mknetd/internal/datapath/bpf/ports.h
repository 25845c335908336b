//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * NAT keeps an endpoint's source port unless the host uses it. The rules know the ports that
 * the daemon has seen; this finds a socket that is newer, also while the daemon is down.
 */

#ifndef MKNET_PORTS_H
#define MKNET_PORTS_H

#include "guard.h"

/* A bit of the mark, portTaken in package firewall. */
#define MARK_PORT_TAKEN 0x10

#define CURRENT_NETNS (-1L)

static void *(*sk_lookup_tcp)(void *ctx, struct ends *e, __u32 size, __u64 netns, __u64 flags) = (void *)84;
static void *(*sk_lookup_udp)(void *ctx, struct ends *e, __u32 size, __u64 netns, __u64 flags) = (void *)85;
static long (*sk_release)(void *socket) = (void *)86;

/* mark_taken_port marks the packet if a socket of the host would lose packets to its flow. */
__noinline int mark_taken_port(struct __sk_buff *skb)
{
	struct iphdr *ip = ipv4(skb);
	struct host *h = this_host();
	struct ends e;

	if (!ip || !h || skb->mark) /* fragments have a mark of their own */
		return 0;
	bool udp = ip->proto == IPPROTO_UDP;
	if (!(udp || (ip->proto == IPPROTO_TCP && may_open(skb, ip))) || !ends_of(skb, ip, &e))
		return 0;
	struct ends reply = {e.daddr, h->egress, e.dport, e.sport};
	void *socket;
	if (udp) {
		socket = sk_lookup_udp(skb, &reply, sizeof(reply), CURRENT_NETNS, 0);
		opaque(socket); /* or clang joins both calls into an indirect one */
	} else {
		socket = sk_lookup_tcp(skb, &reply, sizeof(reply), CURRENT_NETNS, 0);
	}
	if (socket) {
		sk_release(socket);
		skb->mark = MARK_PORT_TAKEN;
	}
	return 0;
}

#endif
