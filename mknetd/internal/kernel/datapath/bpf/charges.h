//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Counts the use of a resource that the host frees after a time. Time is cut into windows, and a
 * charge ends 7 windows after its own. So no timer has to run.
 */

#ifndef MKNET_CHARGES_H
#define MKNET_CHARGES_H

#include "kernel.h"

#define WINDOWS 8

struct charges {
	__u64 window; /* the last one with a charge */
	__s64 amount[WINDOWS];
};

/* expire removes the charges that have ended. */
static __inline_always void expire(struct charges *c, __u64 window)
{
	__u64 last = c->window;

	if (unlikely((__s64)(window - last) > 0)) { /* the clocks of two CPUs may differ by a tick */
		for (int i = 1; i <= WINDOWS; i++) /* without branches, which cost the verifier time */
			c->amount[(last + i) % WINDOWS] &= (__s64)(window - last - i) >> 63;
		c->window = window;
	}
}

static __inline_always __s64 charged(const struct charges *c)
{
	__s64 sum = 0;

	for (int i = 0; i < WINDOWS; i++)
		sum += c->amount[i];
	return sum;
}

static __inline_always void charge(struct charges *c, __u64 window, __s64 amount)
{
	__sync_fetch_and_add(&c->amount[window % WINDOWS], amount);
}

#endif
