//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/* Tells the table which connections may reach a proxy that runs on the host itself. */

#ifndef MKNET_HOST_PROXY_H
#define MKNET_HOST_PROXY_H

#include "http.h"

/* check_of_client returns the check of a packet in the host stack, if its sender may use a proxy only by the relay. */
static __inline_always struct check *check_of_client(struct __sk_buff *skb)
{
	__u32 ifindex = skb->ingress_ifindex;
	struct attachment *a = map_lookup(&attachments, &ifindex);
	struct check *x = this_check();

	if (!a || !x || begin_check(skb, x, a->addr, EGRESS | IN_HOST) || !(x->flags & POINT_PROXY))
		return NULL;
	set_question(&x->q, &x->k, false, 0);
	return x;
}

/* While the client's leg exists, the link gives all segments of the client to the relay. */
SEC("socket")
int relayed_to_proxy(struct __sk_buff *skb)
{
	struct check *x = check_of_client(skb);

	return x && is_proxy(&x->q) && client_leg(x, &x->k);
}

/* If a proxy has an address of the host, http_proxies also has its port at 127.0.0.1. */
SEC("socket")
int bypasses_relay(struct __sk_buff *skb)
{
	struct check *x = check_of_client(skb);

	if (!x || is_proxy(&x->q))
		return false;
	x->q.address = mapped(__builtin_bswap32(0x7f000001));
	return is_proxy(&x->q);
}

#endif
