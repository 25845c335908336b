//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * A holder is an array for one map, so that the daemon can make that map while the programs run.
 * Until then each lookup misses and each write fails. See POLICY.md, "Maps on demand".
 */

#ifndef MKNET_HOLDERS_H
#define MKNET_HOLDERS_H

#include "kernel.h"

/* The further arguments define the inner map. */
#define HOLDER(name, ...)                                                                          \
	struct {                                                                                   \
		__uint(type, 12); /* BPF_MAP_TYPE_ARRAY_OF_MAPS */                                 \
		__uint(max_entries, 1);                                                            \
		__uint(key_size, sizeof(__u32));                                                   \
		__uint(value_size, sizeof(__u32));                                                 \
		__array(values, struct {__VA_ARGS__});                                             \
	} name SEC(".maps");

/* HELD_HASH defines name_holder. Without name_entry, clang would leave the two types out of the BTF. */
#define HELD_HASH(name, map_type, flags, entries, key_type, value_type)                            \
	HOLDER(name##_holder, __uint(type, map_type); __uint(map_flags, flags);                    \
	       __uint(max_entries, entries); __type(key, key_type); __type(value, value_type);)    \
	const struct {                                                                             \
		key_type key;                                                                      \
		value_type value;                                                                  \
	} name##_entry = {};

/* Not a local variable, to save stack. */
const __u32 holder_key SEC(".rodata") = 0;

/* held_map returns the inner map, or NULL. The kernel inlines this lookup. */
static __inline_always void *held_map(void *holder)
{
	return map_lookup(holder, &holder_key);
}

static __inline_always void *held_lookup(void *holder, const void *key)
{
	void *map = held_map(holder);

	return map ? map_lookup(map, key) : NULL;
}

static __inline_always long held_update(void *holder, const void *key, const void *value, __u64 flags)
{
	void *map = held_map(holder);

	return map ? map_update(map, key, value, flags) : -1;
}

static __inline_always long held_delete(void *holder, const void *key)
{
	void *map = held_map(holder);

	return map ? map_delete(map, key) : -1;
}

#endif
