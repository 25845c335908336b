//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/* The small programs by which a packet gets to on_link or in_stack, see hooks.h. */

#ifndef MKNET_ENTRIES_H
#define MKNET_ENTRIES_H

#include "hooks.h"

/* The hooks of links. Links run stubs that never change, so one write here replaces a hook on all links. */
PROGRAM_ARRAY(programs, 16);

#define STUB(name, number)                                                                         \
	SEC("tc")                                                                                  \
	int name(struct __sk_buff *skb)                                                            \
	{                                                                                          \
		tail_call(skb, &programs, number);                                                 \
		return NEXT;                                                                       \
	}

STUB(from_pod_stub, FROM_CONTAINER)
STUB(to_pod_stub, TO_CONTAINER)
STUB(from_child_stub, FROM_CHILD)
STUB(to_child_stub, TO_CHILD)

/* on_link for IPv4, and behind it that for IPv6. While IPv6 is off, the first one gets all frames. */
PROGRAM_ARRAY(family_programs, 32);

#define LINK_HOOK(name, number)                                                                    \
	SEC("tc")                                                                                  \
	int name(struct __sk_buff *skb)                                                            \
	{                                                                                          \
		skb->cb[CB_HOOK] = number;                                                         \
		if (skb->protocol == htons(ETH_P_IPV6))                                            \
			tail_call(skb, &family_programs, JUDGE + 1);                               \
		tail_call(skb, &family_programs, JUDGE);                                           \
		return DROP;                                                                       \
	}

LINK_HOOK(from_container, FROM_CONTAINER)
LINK_HOOK(to_container, TO_CONTAINER)
LINK_HOOK(from_child, FROM_CHILD)
LINK_HOOK(to_child, TO_CHILD)
LINK_HOOK(first_hop, FIRST_HOP)

/* The hooks of netfilter, and in_stack. A map cannot hold both program types, and each family has its own. */
PROGRAM_ARRAY(host_programs, 16);

#define HOST_STUB(name, number)                                                                    \
	SEC("socket")                                                                              \
	int name(struct __sk_buff *skb)                                                            \
	{                                                                                          \
		tail_call(skb, &host_programs, number);                                            \
		return 0;                                                                          \
	}

HOST_STUB(host_egress_stub, HOST_EGRESS)
HOST_STUB(host_ingress_stub, HOST_INGRESS)
HOST_STUB(reassembled_stub, REASSEMBLED)
HOST_STUB(rejects_stub, REJECTS)

/* The result otherwise counts only if someone has removed the pin of host_programs. */
#define HOST_HOOK(name, number, otherwise)                                                         \
	SEC("socket")                                                                              \
	int name(struct __sk_buff *skb)                                                            \
	{                                                                                          \
		skb->cb[CB_HOOK] = number;                                                         \
		tail_call(skb, &host_programs, JUDGE);                                             \
		return otherwise;                                                                  \
	}

HOST_HOOK(host_egress, HOST_EGRESS, 1)
HOST_HOOK(host_ingress, HOST_INGRESS, 1)
HOST_HOOK(listed, LISTED, 0)
HOST_HOOK(refused, GUARD_REFUSED, 1)
HOST_HOOK(for_resolver, FOR_RESOLVER, 0)
HOST_HOOK(may_enter, MAY_ENTER, 0)
HOST_HOOK(beyond_scan_share, BEYOND_SCAN_SHARE, 0)

#endif
