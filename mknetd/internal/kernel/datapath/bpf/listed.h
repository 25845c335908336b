//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Tells the resolver whether an endpoint's rules list a name. It runs the program "listed"
 * with a struct name, the query's type (16 bits), an enum listed_ask (8 bits) and a second
 * type as the packet; see listed_type. The resolver may be of another build, so never change
 * a number here. Package listed mirrors them.
 */

#ifndef MKNET_LISTED_H
#define MKNET_LISTED_H

#include "patterns.h"
#include "policy.h"
#include "record.h"
#include "tls_hooks.h"

/* The program's result. 0: ask again. */
enum listed_flag {
	LISTED_VALID = 1 << 0,
	LISTED_FILTERED = 1 << 1,
	LISTED_IN_GROUPS = 1 << 2,
	LISTED_IN_CLUSTER = 1 << 3,
	LISTED_PRIVATE = 1 << 4,
	LISTED_DENIED = 1 << 5,	 /* by a rule of the NetworkACL, or by a denial of a list */
	LISTED_ADDRESS = 1 << 6, /* the resolver must answer itself, see ASK_ADDRESS */
	LISTED_TLS = 1 << 7,
	LISTED_AUDITED = 1 << 8,
	LISTED_BY_ACL = 1 << 9, /* the NetworkACL refuses the name, by a rule or by default */
	LISTED_POD_LIST = 1 << 10,
	LISTED_NO_DNS_POD = 1 << 11, /* with LISTED_POD_LIST: other policies deny the cluster's DNS */
	LISTED_RECORDED = 1 << 12,   /* this run was the one for the record */
	LISTED_NO_DNS = 1 << 13,     /* see POINT_NO_DNS */
	LISTED_DUAL_STACK = 1 << 15,
};

/*
 * From this bit on, the result has MAX_RULES minus the NetworkACL's first rule for the name, or 0.
 * A denial of a list comes before all of these rules.
 */
#define LISTED_ACL_RULE 16
#define MAX_RULES 1024

/* The byte behind the type. A resolver that sends none knows neither addresses nor denied names. */
enum listed_ask {
	ASK_RULES = 1,
	ASK_ADDRESS = 2, /* with LISTED_ADDRESS, skb->cb gets the IPv6 address and then the IPv4 one */
};

/* More results, in skb->cb. */
enum {
	CB_ID_LOW,
	CB_ID_HIGH,
	CB_LEGEND,
	CB_RULE, /* tier << 16 | rule, of the first rule that lists the name; all ones: none */
	CB_SUM,
};

/* listed_pattern looks for the name's hash number i. It returns flags, or TABLE_MISSING. */
__noinline int listed_pattern(struct __sk_buff *skb, __u32 table, __u32 tier, __u32 i)
{
	__u64 hash;

	if (skb_load_bytes(skb, i * sizeof(hash), &hash, sizeof(hash)) || !hash)
		return 0;
	int r = look_pattern(table, pattern_key(hash, 0), ANY_PORT);
	if (r == NO_MATCH || r == TABLE_MISSING)
		return r == NO_MATCH ? 0 : r;
	skb->cb[CB_SUM] += look_pattern(table, pattern_key(hash, 0), SUM_OF_RULES);
	if (tier == TIER_GROUPS && is_denial(r))
		r = look_pattern(table, pattern_key(hash, 0), ABOUT_NAME);
	if (r == NO_MATCH || r == TABLE_MISSING)
		return r == NO_MATCH ? 0 : r;
	__u32 rule = tier << 16 | r >> 2;
	if (rule < skb->cb[CB_RULE])
		skb->cb[CB_RULE] = rule;
	if (tier == TIER_GROUPS && is_denial(r))
		return LISTED_DENIED;
	bool private = look_pattern(table, pattern_key(hash, PRIVATE), ANY_PORT) != NO_MATCH;
	bool tls = look_pattern(table, pattern_key(hash, 0), TLS_ANY) != NO_MATCH;
	return (tier == TIER_GROUPS ? LISTED_IN_GROUPS : LISTED_IN_CLUSTER) | private * LISTED_PRIVATE | tls * LISTED_TLS;
}

static __inline_always __u64 hash_at(struct __sk_buff *skb, __u32 i)
{
	__u64 hash;

	return skb_load_bytes(skb, i * sizeof(hash), &hash, sizeof(hash)) ? 0 : hash;
}

/* listed_earlier returns the rule for the name's hash number i, if it comes before first. */
__noinline int listed_earlier(struct __sk_buff *skb, __u32 table, __u32 i, __u32 private, int first)
{
	__u64 hash = hash_at(skb, i);
	int r = hash ? look_pattern(table, pattern_key(hash, private), ANY_PORT) : NO_MATCH;

	if (r != NO_MATCH && !private)
		skb->cb[CB_SUM] += look_pattern(table, pattern_key(hash, 0), SUM_OF_RULES);
	return r < first ? r : first;
}

/* listed_by_acl returns the flags of the NetworkACL alone, or TABLE_MISSING. */
__noinline int listed_by_acl(struct __sk_buff *skb, __u32 table, __u32 flags)
{
	int r = NO_MATCH, private = NO_MATCH;

	for (int i = 0; i < NAME_HASHES; i++) {
		r = listed_earlier(skb, table, i, 0, r);
		private = listed_earlier(skb, table, i, PRIVATE, private);
	}
	if (r < 0 || (table & 3) == CLOSED)
		return r < 0 ? r : 0;
	if (r == NO_MATCH)
		return flags & POINT_ONLY_LISTED ? 0 : LISTED_IN_GROUPS | LISTED_PRIVATE;
	int place = (MAX_RULES - (r >> 2)) << LISTED_ACL_RULE;
	if ((r & 3) == DENY || !(flags & NAMES_IN(TIER_GROUPS)))
		skb->cb[CB_RULE] = r >> 2;
	if ((r & 3) == DENY)
		return place | LISTED_DENIED;
	bool opens_private = private == NO_MATCH ? !(flags & POINT_ONLY_LISTED) : (private & 3) != DENY;
	return place | LISTED_IN_GROUPS | opens_private * LISTED_PRIVATE;
}

/* listed_answer is next_answer for the name's hash number i. */
__noinline int listed_answer(struct __sk_buff *skb, __u32 table, __u32 i, int answer)
{
	return next_answer(table, hash_at(skb, i), answer);
}

/* listed_address returns LISTED_ADDRESS if the name has one, else 0 or TABLE_MISSING. */
__noinline int listed_address(struct __sk_buff *skb, __u32 table, __u32 ask)
{
	int answer = listed_answer(skb, table, 0, NO_MATCH);

	for (int i = NAME_HASHES - 1; i > 0; i--)
		answer = listed_answer(skb, table, i, answer);
	if (answer == NO_MATCH)
		return 0;
	struct annex_entry *four = annex_at(table, answer);
	if (!four)
		return TABLE_MISSING;
	struct annex_entry *six = annex_at(table, answer + 1);
	if (!six)
		return TABLE_MISSING;
	if (ask == ASK_ADDRESS) {
		skb->cb[0] = six->address.w[0];
		skb->cb[1] = six->address.w[1];
		skb->cb[2] = six->address.w[2];
		skb->cb[3] = six->address.w[3];
		skb->cb[4] = four->address.w[3];
	}
	return LISTED_ADDRESS;
}

static __inline_always __u32 listed_ask(struct __sk_buff *skb)
{
	__u8 ask;

	return skb_load_bytes(skb, sizeof(struct name) + 2, &ask, 1) ? 0 : ask;
}

/* listed_last_word adds audit, the NetworkACL and addresses to the result of the other rules. */
__noinline int listed_last_word(struct __sk_buff *skb, __u32 acl, __u32 groups, __u32 flags, int result)
{
	const int opens = LISTED_IN_GROUPS | LISTED_IN_CLUSTER | LISTED_PRIVATE;
	__u32 ask = listed_ask(skb);

	if (result < 0)
		return result;
	if (result & LISTED_DENIED)
		return (result & ~opens) | (MAX_RULES + 1) << LISTED_ACL_RULE;
	if (flags & POINT_AUDIT && !(result & LISTED_IN_GROUPS)) {
		result |= LISTED_IN_GROUPS | LISTED_AUDITED | LISTED_PRIVATE;
		skb->cb[CB_RULE] = ~0;
	}
	if (flags & NAMES_IN(TIER_ACL)) {
		int own = listed_by_acl(skb, acl, flags);
		if (!(flags & NAMES_IN(TIER_GROUPS)))
			result |= LISTED_IN_GROUPS | LISTED_PRIVATE;
		if (!(own & LISTED_IN_GROUPS) || !ask)
			return (result & ~(opens | LISTED_AUDITED)) | (own & ~opens) | LISTED_BY_ACL;
		result = (result & (own | ~LISTED_PRIVATE)) | (own & ~opens);
	}
	if (flags & NAMES_IN(TIER_GROUPS))
		result |= listed_address(skb, groups, ask);
	return result & LISTED_ADDRESS && !ask ? result & ~opens : result;
}

#define NODE_CACHES 4

struct node_cache {
	__be32 address[4]; /* 0: this entry and all later ones are empty */
};

/* Addresses at which the node itself answers as the cluster's DNS. The resolver writes this map. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, NODE_CACHES);
	__type(key, __u32);
	__type(value, struct node_cache);
} names_caches SEC(".maps");

/* cluster_dns_denial returns 0 if a pod may ask the DNS pods or the node's cache, else why not; see query_denial. */
__noinline __u32 cluster_dns_denial(__be32 self)
{
	struct address pod = mapped(dns_pod);
	__u32 denial = pod.w[3] ? query_denial(self, &pod, IPPROTO_UDP) : 0;

	for (int i = 0; denial && i < NODE_CACHES; i++) {
		__u32 key = i;
		struct address *cache = map_lookup(&names_caches, &key);
		if (!cache || !(cache->w[0] | cache->w[3]))
			break;
		if (!query_denial(self, cache, IPPROTO_UDP))
			return 0;
	}
	return denial;
}

/* listed_pod_list returns the flags for a tenant's list. */
static __inline_always int listed_pod_list(__be32 self, __u32 flags)
{
	if (!(flags & POINT_POD_LIST))
		return 0;
	return LISTED_POD_LIST | (cluster_dns_denial(self) ? LISTED_NO_DNS_POD : 0);
}

static __inline_always int listed_for(struct __sk_buff *skb, __be32 self)
{
	struct endpoint *ep = map_lookup(&endpoints, &self);
	int result = LISTED_VALID;

	skb->cb[CB_RULE] = ~0;
	if (!ep)
		return result;
	if (ep->flags & EP_IPV6)
		result |= LISTED_DUAL_STACK;
	skb->cb[CB_ID_LOW] = ep->id;
	skb->cb[CB_ID_HIGH] = ep->id >> 32;
	struct point *p = lookup_replaced(&policy_points, &self);
	if (!p)
		return result;
	__u32 back = once(p->back);
	skb->cb[CB_LEGEND] = once(p->legend);
	skb->cb[CB_SUM] = once(p->epoch[0]);
	if (once(p->flags) & POINT_NAMES)
		result |= LISTED_FILTERED;
	for (int tier = TIER_GROUPS; tier < TIERS; tier++)
		if (once(p->flags) & NAMES_IN(tier))
			for (int i = 0; i < NAME_HASHES; i++)
				result |= listed_pattern(skb, once(p->table[0][tier]), tier, i);
	result = listed_last_word(skb, once(p->table[0][TIER_ACL]), once(p->table[0][TIER_GROUPS]), once(p->flags), result);
	result |= listed_pod_list(self, once(p->flags)) | (once(p->flags) & POINT_NO_DNS ? LISTED_NO_DNS : 0);
	return result > 0 && once(p->address) == self && once(p->front) == back ? result : 0;
}

/* listed_what returns the verdict for a query's record. rule is that of CB_RULE. */
__noinline int listed_what(int result, __u32 rule)
{
	if (!(result & LISTED_FILTERED))
		return rule >> 16 < TIERS ? (ACL_PASS + 2 * (rule >> 16)) | rule << 16 : NOT_ENFORCED;
	if (result & LISTED_DENIED)
		return (rule >> 16 == TIER_GROUPS ? GROUP_DROP : ACL_DROP) | RECORD_DENIED | rule << 16;
	if (!(result & LISTED_IN_GROUPS))
		return (result & LISTED_BY_ACL ? ACL_DROP : GROUP_DROP) | RECORD_DENIED | (__u32)NO_RULE << 16;
	if (result & LISTED_AUDITED)
		return AUDITED | (__u32)NO_RULE << 16;
	return rule >> 16 < TIERS ? (ACL_PASS + 2 * (rule >> 16)) | rule << 16 : ACL_PASS | (__u32)NO_RULE << 16;
}

/* listed_owner returns the key of the endpoint that asks, or 0. */
__noinline __be32 listed_owner(struct __sk_buff *skb)
{
	struct address a;

	if (skb_load_bytes(skb, __builtin_offsetof(struct name, owner), &a, sizeof(a)))
		return 0;
	return a.w[0] ? key_of(&a) : a.w[3];
}

/* listed_hidden replaces the verdict of a record if the resolver has hidden a name of the cluster. */
static __inline_always __u32 listed_hidden(struct __sk_buff *skb, __u32 what)
{
	__u32 note;

	if (skb_load_bytes(skb, __builtin_offsetof(struct name, spare), &note, sizeof(note)) || note != NOTE_HIDDEN)
		return what;
	return (cluster_dns_denial(listed_owner(skb)) ?: what) | RECORD_DENIED;
}

/*
 * listed_type returns the type for the query's record, or 0 for no record. The first type always counts.
 * The second one counts only if the name plainly resolves, so that the resolver has no note to add.
 */
__noinline __u32 listed_type(struct __sk_buff *skb, int result)
{
	__u16 type;

	if (!skb_load_bytes(skb, sizeof(struct name), &type, sizeof(type)) && type)
		return type;
	if ((result & (LISTED_IN_GROUPS | LISTED_NO_DNS_POD)) != LISTED_IN_GROUPS)
		return 0;
	return skb_load_bytes(skb, sizeof(struct name) + 3, &type, sizeof(type)) ? 0 : type;
}

__noinline int at_listed(struct __sk_buff *skb)
{
	int result = listed_for(skb, listed_owner(skb));
	__u32 type = listed_type(skb, result);

	if (!result || !type || listed_ask(skb) == ASK_ADDRESS)
		return result;
	__u32 what = listed_hidden(skb, listed_what(result, once(skb->cb[CB_RULE])));
	record_query(skb, (__u64)once(skb->cb[CB_ID_HIGH]) << 32 | once(skb->cb[CB_ID_LOW]), type, skb->cb[CB_LEGEND], what);
	return result | LISTED_RECORDED;
}

#endif
