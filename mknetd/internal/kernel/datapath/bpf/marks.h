//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * All of mknet's values and bits of a packet's mark. Endpoints cannot set any, because a veth
 * clears the mark. marks.go has them for Go; ARCHITECTURE.md shows their way.
 * The running programs and rules use them during an upgrade, so never change a number.
 */

#ifndef MKNET_MARKS_H
#define MKNET_MARKS_H

#include "kernel.h"

enum mark {
	/*
	 * Whole values, each for one short step that no rule of the administrator is part of. They
	 * begin with "mk".
	 */
	MARK_REDIRECTED = 0x6d6b6e74, /* from_container or fast_arrived to the link: judged and counted */
	MARK_PROBE = 0x6d6b0070,      /* settle to probe_checksum: a copy, not for the endpoint */
	MARK_HELLO = 0x6d6b0068,      /* hello_sent to hello_received: a RST, a packet of the relay, or a copy like MARK_PROBE */
	MARK_RELAYED = 0x6d6b0072,    /* from_relay to hello_sent: the relay sends it for the endpoint */
	MARK_FRAGMENT = 0x6d6b0066,   /* the link to the chain "reassembled": charged to its sender */
	MARK_CLEARED = 0x6d6b0063,    /* the chain "clear" to the link: our table has seen the packet */
	MARK_RESOLVER = 0x6d6b0035,   /* the chain "dns-admit" to the resolver's sockets: redirected */
	/* MARK_FRAGMENT for IPv6. Reassembly removes the identification, so the low bits have it. */
	MARK_FRAGMENT6 = 0x6d660000,
	MARK_FRAGMENT6_MASK = 0xffff0000,

	/*
	 * Bits, because other programs use the mark in the same hooks: kube-proxy 0x4000 and 0x8000,
	 * portmap 0x2000.
	 */
	MARK_PORT_SERVED = 0x10,       /* the chain "before-nat" to table nat: a socket of the host has the source port */
	MARK_RECEIVER_CHECKED = 0x100, /* MKNET-TO to the chain "checked-forward": iptables was not flushed */
	MARK_TUNNEL = 0x200,	       /* table mknet-nodes, across VXLAN: in, not from a node; out, wrapped by the kernel */
	MARK_SENDER_CHECKED = 0x400,   /* MKNET-FROM and MKNET-IN to both chains "checked-": the same */
	/*
	 * To table nat: masquerade this packet of a pod. That table cannot see the incoming link,
	 * so one bit alone would also match the marks of other programs.
	 */
	MARK_MASQUERADE = 0x6d001000,
	MARK_MASQUERADE_MASK = 0xff001000,
	/* The chain "release" to MKNET-IN: the relay connects to the host's own proxy. One bit could be another program's. */
	MARK_TO_PROXY = 0x6d000800,
	MARK_TO_PROXY_MASK = 0xff000800,
};

#endif
