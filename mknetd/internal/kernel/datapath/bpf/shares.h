//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/* Divides the entries of policy_conntrack among the endpoints. See POLICY.md, "Shares". */

#ifndef MKNET_SHARES_H
#define MKNET_SHARES_H

#include "maps.h"
#include "policy_maps.h"

/* The daemon sets both when it loads the programs. */
volatile const __s64 flow_entries = 1; /* size of policy_conntrack */
volatile const __s64 flow_limit = 0;   /* hard limit for one payer; 0: none */

/* payer_of sets p to the payer of the new flow k; own: the node itself began the flow. */
static __inline_always void payer_of(const struct flow_id *k, bool own, struct payer *p)
{
	if (k->hook == EGRESS || map_lookup(&endpoints, &k->saddr))
		*p = (struct payer){.addr = k->saddr, .way = EGRESS};
	else
		*p = (struct payer){.addr = own ? 0 : k->daddr, .way = INGRESS};
	if (k->proto != IPPROTO_TCP && !flow_limit) /* a hard limit counts all protocols together */
		p->way |= DATAGRAMS;
}

/* account_of returns the number of a payer's entries, or NULL without memory. */
static __inline_always __s64 *account_of(const struct payer *p)
{
	__s64 *used = held_lookup(&policy_shares_holder, p), none = 0;

	if (likely(used))
		return used;
	held_update(&policy_shares_holder, p, &none, BPF_NOEXIST);
	return held_lookup(&policy_shares_holder, p);
}

/*
 * within_share returns true if a payer may add a flow. It may use eight times as many
 * entries as stay free. Datagram flows have no visible end, and most are over after one
 * reply. So beyond a small share they only compete for the first quarter of the table.
 */
static __inline_always bool within_share(const struct payer *p, __s64 used, __s64 all)
{
	if (p->way & DATAGRAMS && used >= flow_entries >> 7)
		return used < (flow_entries >> 2) - all;
	return used < 8 * (flow_entries - all);
}

/* refund gives back the two entries of a flow. */
static __inline_always void refund(const struct payer *p)
{
	__s64 *used = held_lookup(&policy_shares_holder, p);

	if (used)
		__sync_fetch_and_add(used, -2);
}

#endif
