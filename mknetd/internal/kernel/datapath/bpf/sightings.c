//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * A netfilter program that notes the addresses of each new conntrack entry, just before the
 * kernel adds it to its table. It judges nothing. See conntrack/sightings.go.
 */

#include "kernel.h"

char _license[] SEC("license") = "Dual BSD/GPL";

static long (*probe_read_kernel)(void *to, __u32 size, const void *from) = (void *)113;

/* Parts of the kernel's own types. The loader takes their offsets from the kernel's BTF. */
#pragma clang attribute push(__attribute__((preserve_access_index)), apply_to = record)
union nf_inet_addr {
	__be32 all[4];
};
struct nf_conntrack_man {
	union nf_inet_addr u3;
};
struct nf_conntrack_tuple {
	struct nf_conntrack_man src;
};
struct nf_conntrack_tuple_hash {
	struct nf_conntrack_tuple tuple;
};
struct nf_conn {
	struct nf_conntrack_tuple_hash tuplehash[2];
};
struct sk_buff {
	unsigned long _nfct; /* the entry, with the packet's state in the low bits */
};
struct bpf_nf_ctx {
	struct sk_buff *skb;
};
#pragma clang attribute pop

enum { NF_ACCEPT = 1, IP_CT_RELATED = 1, IP_CT_NEW = 2, NFCT_INFOMASK = 7, MMAPABLE = 1 << 10 };

#define CELL_BITS 20

/* A byte for each hash of an address. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(map_flags, MMAPABLE);
	__uint(max_entries, 1);
	__uint(key_size, sizeof(__u32));
	__uint(value_size, 1 << CELL_BITS);
} sightings SEC(".maps");

/* note must agree with cellOf in Go. The kernel pads an IPv4 address with zeros. */
static __inline_always void note(__u8 *cells, const union nf_inet_addr *address)
{
	__be32 w[4];

	probe_read_kernel(w, sizeof(w), address); /* the packet holds the entry, so this cannot fail */
	__u32 cell = __builtin_bswap32(w[0] ^ w[1] ^ w[2] ^ w[3]) * 2654435761U >> (32 - CELL_BITS);
	if (!cells[cell]) /* a write would take the cache line from the other CPUs */
		cells[cell] = 1;
}

SEC("netfilter")
int mknet_sight(struct bpf_nf_ctx *ctx)
{
	unsigned long nfct = ctx->skb->_nfct, state = nfct & NFCT_INFOMASK;
	const struct nf_conn *ct = (void *)(nfct - state);
	__u32 first = 0;

	if (state != IP_CT_NEW && state != IP_CT_RELATED)
		return NF_ACCEPT;
	__u8 *cells = map_lookup(&sightings, &first);
	if (cells) {
		note(cells, &ct->tuplehash[0].tuple.src.u3);
		note(cells, &ct->tuplehash[1].tuple.src.u3);
	}
	return NF_ACCEPT;
}
