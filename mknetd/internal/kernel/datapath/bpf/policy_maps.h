//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * The maps of policy. POLICY.md explains them, and in which order the daemon changes
 * them. Only the daemon writes points, tables and identities.
 */

#ifndef MKNET_POLICY_MAPS_H
#define MKNET_POLICY_MAPS_H

#include "family.h"
#include "holders.h"

/* Directions, as in the key of conntrack and in a point's flags. */
enum {
	EGRESS = 1,  /* the endpoint sends */
	INGRESS = 2, /* the endpoint receives */
	/* Flags that functions get together with a direction: */
	IN_HOST = 1 << 5, /* netfilter runs the program: the packet begins with its IP header */
	TOLD = 1 << 6,	  /* a trace wants this packet, see trace.h */
	DIRECT = 1 << 7,  /* the packet is about to bypass the host stack */
	RESOLVING = 1 << 8, /* a DNS query: documents with names need no rule for it */
	BY_TABLE = 1 << 9, /* our table runs the program, and can tell it the origin, see origin.h */
	ONLY_LIST = 1 << 10, /* ask only the tier of groups */
	WITHOUT_LIST = 1 << 11, /* ask only the other tiers */
	WITHOUT_CLUSTER = 1 << 12, /* ask only the NetworkACL and the groups */
	AUDITING = 1 << 15, /* only in ask: the groups would deny the packet */
};

/* The direction without flags. */
#define way(dir) ((dir) & (EGRESS | INGRESS))

/* Offset of the IP header. */
#define ip_at(dir) ((dir) & IN_HOST ? 0 : ETH_HLEN)

#define TIERS 5
#define TIER_ACL 0
#define TIER_GROUPS 1

/* Flag of a point: the egress rules of this tier have domain names. */
#define NAMES_IN(tier) (1 << 8 << (tier))

/* Flags of a point. `mknetd bpf dump` shows these names. */
enum point_flag {
	POINT_EGRESS = EGRESS, /* the endpoint has rules for this direction */
	POINT_INGRESS = INGRESS,
	POINT_PROBES = 1 << 2, /* packets from the node itself pass */
	POINT_REJECT = 1 << 3, /* egressDefault is reject */
	POINT_AUDIT = 1 << 4,  /* egressDefault is audit */
	POINT_ONLY_LISTED = 1 << 5, /* the NetworkACL refuses names without a rule */
	POINT_POD_LIST = 1 << 6, /* a tenant wrote the egress rules in the tier of groups */
	POINT_TLS = 1 << 7,    /* a rule has the protocol tls or http */
	POINT_ACL_NAMES = NAMES_IN(TIER_ACL),
	POINT_GROUP_NAMES = NAMES_IN(TIER_GROUPS),
	POINT_ADMIN_NAMES = NAMES_IN(2),
	POINT_NETWORK_NAMES = NAMES_IN(3),
	POINT_BASELINE_NAMES = NAMES_IN(4),
	POINT_DENIALS = 1 << 13, /* the egress rules of the groups begin with the denials of a list */
	POINT_HTTP = 1 << 14,    /* a rule has the protocol http */
	POINT_PROXY = 1 << 15,   /* the relay gets its connections to the company's proxy */
	POINT_NO_DNS = 1 << 16,  /* with POINT_PROXY: a tier without names closes its DNS servers */
	POINT_ONLY_DENIED = 1 << 17, /* with POINT_GROUP_NAMES, but no rule has a name: the resolver only refuses queries */
	POINT_NAMES = POINT_ACL_NAMES | POINT_GROUP_NAMES,
	POINT_CLUSTER_NAMES = POINT_ADMIN_NAMES | POINT_NETWORK_NAMES | POINT_BASELINE_NAMES,
};

/* The rules of an endpoint. If front and back differ, the daemon is writing. */
struct point {
	__u32 front;
	__u32 flags;
	__u32 epoch[2];		/* egress, ingress */
	__u32 table[2][TIERS];	/* table number, with an enum size in the lowest two bits; 0: no rules */
	__be32 address;		/* same as the key, to notice a reused element */
	__u32 legend;		/* for flow records: identifies the rules that numbers refer to */
	__u32 back;
};

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __be32);
	__type(value, struct point);
} policy_points SEC(".maps");

/*
 * A lookup can miss an element while mknetd replaces it: the kernel puts the new one at the head of
 * the bucket, which the reader may have passed (kernel/bpf/hashtab.c). Use this if a miss opens anything.
 */
#define lookup_replaced(map, key) (map_lookup(map, key) ?: map_lookup(map, key))

/* The class of an address: a number for the set of groups that it is in. */
struct identity {
	__be32 address; /* same as the key, to notice a reused element */
	__u32 class;
};

HELD_HASH(policy_identity, BPF_MAP_TYPE_HASH, BPF_F_NO_PREALLOC, 262144, __be32, struct identity)

/* The same for IPv6. Endpoints of this node need no entry: they have the class of their key. */
struct identity6 {
	struct address address;
	__u32 class;
};

HELD_HASH(policy_identity6, BPF_MAP_TYPE_HASH, BPF_F_NO_PREALLOC, 262144, struct address, struct identity6)

/* Verdict of a rule, or of a table if no rule matches. */
enum {
	DENY = 0,
	ALLOW = 1, /* do not ask the next tiers */
	PASS = 2,  /* ask the next tier */
};

enum rules { NO_RULE = 0xffff }; /* instead of a rule's number: no rule matches */

enum size {
	CLOSED, /* no table: everything is denied */
	SMALL,
	MEDIUM,
	LARGE,
};

/* Each table has three lists of intervals. */
enum list {
	BY_ADDRESS,
	BY_PORT,
	BY_CLASS, /* each interval is one class */
};

/* The rules of one tier for one direction, see mknetd/internal/kernel/datapath/classifier. */
#define TABLE(name, W, A, C, S)                                                                    \
	struct name {                                                                              \
		__u64 allow[W];                                                                    \
		__u64 pass[W];                                                                     \
		__u32 otherwise; /* verdict if no rule matches */                                  \
		__u32 ipv6;      /* the set of all IPv6 addresses, or IN_ANNEX */                  \
		__u32 start[2 * A + C]; /* A addresses, A ports, C classes */                      \
		__u32 set[2 * A + C];   /* row of bits; from bit 16 on: its nonzero words */       \
		__u64 bits[S][W];                                                                  \
		__u64 pattern[A];       /* sorted, see pattern_key */                              \
		__u32 pattern_set[A];                                                              \
		__u32 pattern_sum[A];   /* equal for patterns that allow the same */               \
	};

#define TABLES(map, type_name, entries)                                                            \
	struct {                                                                                   \
		__uint(type, BPF_MAP_TYPE_HASH_OF_MAPS);                                           \
		__uint(max_entries, entries);                                                      \
		__uint(map_flags, BPF_F_NO_PREALLOC);                                              \
		__uint(key_size, sizeof(__u32));                                                   \
		__uint(value_size, sizeof(__u32));                                                 \
		__array(values, struct {                                                           \
			__uint(type, BPF_MAP_TYPE_ARRAY);                                          \
			__uint(max_entries, 1);                                                    \
			__uint(key_size, sizeof(__u32));                                           \
			__uint(value_size, sizeof(struct type_name));                              \
		});                                                                                \
	} map SEC(".maps");

TABLE(small_table, 1, 256, 256, 256)
TABLE(medium_table, 4, 1024, 1024, 1024)
TABLE(large_table, 16, 4096, 65536, 4096)
TABLES(policy_small, small_table, 32768)
TABLES(policy_medium, medium_table, 16384)
TABLES(policy_large, large_table, 16384)

#define IN_ANNEX 0xffffffff

/* An annex has the intervals of IPv6 addresses, then two addresses for each domain with one. */
struct annex_entry {
	struct address address;
	__u32 set;
	__u32 intervals; /* their number: 0, or a power of two */
};

/* Table number -> its annex, if it has one. Annexes differ in length. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH_OF_MAPS);
	__uint(max_entries, 32768);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__uint(key_size, sizeof(__u32));
	__uint(value_size, sizeof(__u32));
	__array(values, struct {
		__uint(type, BPF_MAP_TYPE_ARRAY);
		__uint(max_entries, 1);
		__uint(map_flags, 1 << 12); /* BPF_F_INNER_MAP */
		__uint(key_size, sizeof(__u32));
		__uint(value_size, sizeof(struct annex_entry));
	});
} policy_annex SEC(".maps");

/* In the lowest bit of a name's id: the address is private. */
#define PRIVATE 1

/* A question to the rules of one endpoint. */
struct question {
	__be32 self;
	__be32 peer; /* as key_at gives it */
	struct address address; /* of the peer */
	__u32 key;   /* protocol << 16 | port */
	__u32 class; /* of the peer */
	__u64 kept;  /* the name that a known flow was admitted with */
	/* The reply: */
	__u64 name; /* id of the peer's name that matched, else of another one; 0: none */
	__u32 legend;
	__u16 rule; /* in the last tier that was asked, or NO_RULE */
	bool tls;   /* only a tls or http rule of the groups matches */
	__u8 http : 1; /* with tls: it is an http rule */
	__u8 to_proxy : 1; /* the peer is the company's proxy */
	/* More of the question: */
	__u8 unresolved : 1; /* kept is the name in the map asked_name */
	__u8 only_kept : 1; /* the other names of the peer do not count */
	__u8 of_origin : 1; /* the peer is the destination before DNAT */
};

/* asks_ipv6 is true if the peer's address is one of IPv6. may_resolve asks about IPv4 in both loads. */
#define asks_ipv6(q) (ipv6 && (!(q)->peer || (q)->address.w[0]))

/* A flow, as the packets of one direction show it at one hook. */
struct ct_key {
	__be32 saddr, daddr;
	__be16 sport, dport; /* ICMP queries: the identifier, twice; 0 without ports */
	__u8 proto;
	__u8 hook; /* EGRESS or INGRESS */
	__u16 scope;
	__u32 zero;
};

/*
 * A ct_key, followed by the peer's whole IPv6 address. saddr and daddr are as key_at gives them.
 * The maps of the IPv6 load have this longer key, and those of IPv4 read only its start.
 */
struct flow_id {
	__be32 saddr, daddr;
	__be16 sport, dport;
	__u8 proto;
	__u8 hook;
	__u16 scope;
	__u32 zero;
	struct address peer; /* IPv4: 0 */
};

#define peer_of(k) ((k)->hook == EGRESS ? (k)->daddr : (k)->saddr)

enum ct_state {
	CT_NEW = 1,
	CT_ESTABLISHED = 2,
	CT_FIN_WAIT = 3,
};

enum ct_flag {
	CT_REPLY = 1 << 0, /* the direction of the replies */
	CT_FIN = 1 << 1,   /* this direction has sent a FIN; fin is valid */
	CT_ACK = 1 << 2,   /* this direction has sent an ACK; ack and window are valid */
	CT_PROBE = 1 << 3, /* admitted because the node began it, not by rules */
	CT_OVERFLOW = 1 << 4, /* the entries are in policy_overflow */
	CT_ONE_SIDED = 1 << 5, /* TCP: admitted without a SYN, and no reply came yet */
	CT_TOLD_RESET = 1 << 6, /* TCP: revoked, and a segment of this direction has become a RST */
	CT_FOLLOWED = 1 << 7, /* TCP: the server of a checked connection; fin is behind its latest byte */
};

/*
 * The endpoint that an entry is counted for: the one that began the flow. Flows from
 * outside count for the receiver, in a second account. Flows that the node began have
 * the address 0. The payer with all fields 0 has the sum of all.
 */
struct payer {
	__be32 addr;
	__u32 way; /* EGRESS: the endpoint began it */
};

/* Flags in a payer's way: the account for all protocols but TCP, and those for tls_handshakes and tls_cookies. */
enum payer_flag { DATAGRAMS = 4, HANDSHAKES = 8, COOKIES = 16 };

struct ct {
	__u64 seen;	    /* CLOCK_MONOTONIC, ns */
	__u32 attach_epoch; /* the rules' version when the flow was admitted */
	__u32 peer_class;   /* 0: none */
	__u32 ack;	    /* TCP: highest acknowledgement; without CT_ACK: number of the SYN + 1 */
	__u32 window;	    /* TCP: last window, scaled; but see holds_gap */
	__u32 fin;	    /* TCP: sequence number after the FIN */
	__u8 state;
	__u8 flags;
	__u8 scale; /* TCP: window scale */
	__u8 hello; /* enum hello_state */
	struct payer payer;
	__u64 spare; /* the name in struct question, so that the flow outlives the DNS reply */
};

HELD_HASH(policy_conntrack, BPF_MAP_TYPE_HASH, 0, 262144, struct ct_key, struct ct)

/*
 * Flows beyond their payer's share. A new one pushes out the one that was idle longest.
 * Builds share this map like policy_conntrack.
 */
HELD_HASH(policy_overflow, BPF_MAP_TYPE_LRU_HASH, 0, 262144, struct ct_key, struct ct)

/*
 * Payer -> number of its entries. The daemon corrects the numbers when it removes old
 * entries.
 */
HELD_HASH(policy_shares, BPF_MAP_TYPE_HASH, BPF_F_NO_PREALLOC, 2 * 65536, struct payer, __s64)

/*
 * The ports of a first fragment, for the later ones. Each sender has 256 places, so
 * that it cannot push out the fragments of others.
 */
struct frag_key {
	__be32 saddr;
	__u32 place;
	__u64 zero;
};

struct frag {
	__be16 sport, dport;
	__u32 datagram; /* hash of receiver, identification and protocol */
	__u64 seen;	/* CLOCK_MONOTONIC, ns */
};

struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 8192);
	__type(key, struct frag_key);
	__type(value, struct frag);
} policy_fragments SEC(".maps");

/* frag_place fills the key for the packet and returns its datagram. */
static __inline_always __u32 frag_place(const struct iphdr *ip, struct frag_key *k)
{
	__u32 datagram = ip->daddr ^ (__u32)ip->id << 16 ^ ip->proto;

	*k = (struct frag_key){.saddr = ip->saddr, .place = datagram * 0x9e3779b1 >> 24 | ipv6 << 8};
	return datagram;
}

/* Reasons, the same as in spec/policy/reason.go. */
enum reason {
	ENTERED = 100,
	NO_TABLE = 202,
	NO_FRAGMENT = 204,
	CT_MISS = 208,
	CT_HIT = 209,
	CT_OLD = 210,
	CT_FULL = 211,
	RELATED = 212,
	CT_LIMIT = 213,
	NO_RELAY = 214, /* only traced */
	NO_PROXIES = 215, /* only traced */
	SCAN_DROP = 299, /* only counted and recorded: see scans.h */
	/* Each tier has two reasons: one for PASS and ALLOW, one for DENY. */
	ACL_PASS = 300,
	ACL_DROP = 301,
	GROUP_PASS = 302,
	GROUP_DROP = 303,
	PARSE_DROP = 310,
	FRAME_DROP = 311,
	NOT_ENFORCED = 312,
	PROBE = 313,
	AUDITED = 314,
	RECORD_FIREWALL = 401, /* only in flow records: the guard has refused it */
	REDIRECTED = 500,
	REDIRECTED_PEER = 501,
	TO_STACK = 502,
	DROPPED = 503,
	TO_ENDPOINT = 504,
	TO_RELAY = 505,
	FIRST_REASON = 200,
	REASONS = 128,
};

/* Reason - FIRST_REASON -> number of packets, per CPU. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, REASONS);
	__type(key, __u32);
	__type(value, __u64);
} policy_reasons SEC(".maps");

static __inline_always void reason(__u32 r)
{
	__u32 i = r - FIRST_REASON;
	__u64 *n = map_lookup(&policy_reasons, &i);

	if (likely(n))
		(*n)++;
}

#endif
