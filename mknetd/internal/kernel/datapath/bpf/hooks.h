//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * The verifier checks a function anew in each program that calls it, and the policy's code is large.
 * So only one program of each type has that code: on_link and in_stack. The program of a hook only
 * writes its number into skb->cb, and jumps there.
 *
 * During an upgrade, the hooks of one build jump to the programs of another. Never change a number here.
 */

#ifndef MKNET_HOOKS_H
#define MKNET_HOOKS_H

#include "packet.h"

/* The word of skb->cb that has the hook's number. enum hop has the others. */
enum hook_word { CB_HOOK = 4 };

/* The numbers of the hooks. Those up to FIRST_HOP are also their places in programs or host_programs. */
enum slot {
	JUDGE = 0, /* no hook, but the place of in_stack; on_link has it and the next one in family_programs */
	FROM_CONTAINER = 1,
	TO_CONTAINER = 2,
	FROM_CHILD = 3,
	TO_CHILD = 4,
	HOST_EGRESS = 5,
	HOST_INGRESS = 6,
	REASSEMBLED = 7, /* reports nothing to a trace, like the next ones */
	LISTED = 8,
	REJECTS = 9,
	FIRST_HOP = 10,
	GUARD_REFUSED = 11,
	FOR_RESOLVER = 12,
	MAY_ENTER = 13,
	BEYOND_SCAN_SHARE = 14,
};

#endif
