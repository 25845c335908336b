//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Checks the server name of connections that a tls rule has admitted. See POLICY.md, "TLS server
 * names". The daemon loads this object at the node's first tls rule, once for each family.
 *
 *   hello_check     ends on_link for an endpoint with tls or http rules, and serves the relay of http.h
 *   hello_flow      netfilter: says if a packet belongs to a checked connection
 *   hello_reset     netfilter: the same for a rule that resets it, with a record
 *   hello_sample    runs only the reader, for its fuzz test
 */

#include "first_hop.h"
#include "http.h"
#include "meters.h"
#include "outcome.h"
#include "host_proxy.h"
#include "proxy.h"
#include "tls_guards.h"
#include "tls_names.h"
#include "tls_proof.h"
#include "tls_reply.h"
#include "tls_spoil.h"

char _license[] SEC("license") = "Dual BSD/GPL";

enum fate {
	PASSES,
	DROPS,
	RESETS,	  /* a record has the cause already */
	UNPROVEN, /* the same, but it needs a record */
	RELAYS,	  /* the check's verdict is that of http.h */
};

/* No hello reaches beyond this place in the stream. */
#define FARTHEST (1 << 25)

/* on_tls_port is a quick test: false means that no tls rule can match. */
static __noinline bool on_tls_port(const struct check *x)
{
	struct point *p = lookup_replaced(&policy_points, &x->q.self);

	return p && look_pattern(once(p->table[0][TIER_GROUPS]), TLS_PATTERN, TLS_PORTS | ntohs(x->k.dport)) != NO_MATCH;
}

static __inline_always bool on_checked_port(const struct check *x)
{
	return (x->flags & POINT_HTTP && x->k.dport == htons(HTTP_PORT)) || on_tls_port(x);
}

/* under_tls_rule is true if only a tls or http rule admits a new connection like this one. */
static __inline_always bool under_tls_rule(struct check *x)
{
	return !(x->flags & POINT_AUDIT) && on_checked_port(x) && layers(about(&x->q, &x->k, false, 0), EGRESS) > 0 && x->q.tls;
}

/*
 * is_turned is true if we may have forgotten a connection, and then admitted a packet of its server
 * by an ingress rule. The client's segments would pass as replies.
 */
static __inline_always bool is_turned(const struct check *x, const struct ct *c)
{
	return c->flags & CT_REPLY && c->flags & CT_ONE_SIDED && !(x->flags & POINT_AUDIT) && on_checked_port(x);
}

/* read_hello walks a segment with data. The caller has the lock. */
static __inline_always int read_hello(struct __sk_buff *skb, struct check *x, struct ct *c, struct hello *h, __u32 payload)
{
	__u32 from = x->s.seq - h->start;
	int result = walk_segment(skb, &h->kept, &x->w, payload, from, from + data_bytes(&x->s));

	if (result == HELLO_TOO_EARLY || !is_entry_of(h, &x->k))
		return DROPS;
	if (x->w.hellos == 2)
		h->end = x->w.end;
	if (result != HELLO_PASSES) {
		ask_about(x);
	} else if (h->name || !x->w.name[0].length) {
		return PASSES;
	} else if ((result = judge_name(x, c->spare)) == HELLO_PASSES) {
		if ((x->q.name ^ c->spare) > PRIVATE)
			record_hello(result, 0);
		h->name = x->q.name;
		set_state(x, c, NAMED, h->name);
		return PASSES;
	}
	bool spared = x->verdict == AUDITED || (spares_unknown_names(x) && x->verdict == -GROUP_DROP);
	if (spared)
		x->verdict = AUDITED;
	h->refused = !spared;
	set_state(x, c, spared ? SPARED : REFUSED, 0);
	record_hello(result, x->w.name[1].length != 0);
	return spared ? PASSES : RESETS;
}

/* in_handshake judges a segment of the client between the SYN-ACK and the end of the check. */
__noinline int in_handshake(struct __sk_buff *skb, __u32 leaves)
{
	struct check *x = this_check();

	if (!x)
		return DROPS;
	struct ct *c = ct_find(&x->k, ktime_get_coarse_ns());
	if (!c)
		return DROPS;
	struct hello *h = hello_find(&x->k);
	if (!h && once(c->hello) == PROVEN) /* by another CPU, just now */
		return DROPS;
	if (!h)
		return x->flags & POINT_AUDIT ? PASSES : UNPROVEN;
	if (h->refused)
		return RESETS;
	h->used = name_clock();
	const struct segment *s = &x->s;
	__u32 header = header_bytes(skb, s), bytes = data_bytes(s), from = s->seq - h->start;
	if (!header)
		return DROPS;
	if (!bytes)
		return hello_avoids_cookies(skb) ? PASSES : DROPS;
	if (from > FARTHEST || !stays_as_read(skb, x, leaves))
		return DROPS;
	if (!hello_avoids_cookies(skb)) {
		if (!x->search.server_waits)
			return DROPS;
		/* Each copy would have the same numbers and bytes, so the client would hang until the cookie expires. */
		bool spared = spares_unknown_names(x);
		set_state(x, c, spared ? SPARED : ENDED, 0);
		return spared ? PASSES : UNPROVEN;
	}
	if (!lock(h, &x->k))
		return DROPS;
	int fate = h->refused ? RESETS : read_hello(skb, x, c, h, s->at + header);
	unlock(h);
	return fate;
}

/*
 * without_flow judges a segment that conntrack does not know. It may be one for a Service, which
 * conntrack knows by the pod's address. Netfilter denies all others, but a flowtable would not.
 */
static __inline_always int without_flow(struct check *x)
{
	struct hello *h = hello_find(&x->k);

	if (h)
		h->used = name_clock();
	if (!data_bytes(&x->s) || x->flags & POINT_AUDIT)
		return PASSES;
	if (h)
		return h->refused ? RESETS : UNPROVEN;
	return under_tls_rule(x) && !names_service(&x->q) ? UNPROVEN : PASSES;
}

/* client_sends returns the fate of a packet. leaves: it is not for the child's own namespace. */
__noinline int client_sends(struct __sk_buff *skb, __be32 self, __u32 dir, __u32 leaves)
{
	struct check *x = this_check();
	struct header h;

	if (!x || !header_at(skb, ip_at(dir), &h))
		return DROPS;
	if (h.ip.proto != IPPROTO_TCP)
		return PASSES;
	/* A first fragment may come before its connection, so we cannot tell by the flow. */
	if (fragment(&h.ip) || begin_check(skb, x, self, dir))
		return DROPS;
	if (leaves && may_be_relayed(x->k.dport)) {
		x->relayed = relay_sent(skb);
		if (x->relayed != NEXT)
			return RELAYS;
	}
	struct ct *c = ct_find(&x->k, ktime_get_coarse_ns());
	__u8 state = c ? c->hello : UNCHECKED;
	int proxy = has_proxy && leaves && !(x->s.flags & TCP_RST) ? proxy_of_flow() : NO_PROXY;
	if (unlikely(proxy == UNKNOWN_PROXY)) {
		if (tracing())
			trace(NO_PROXIES, self, EGRESS);
		return DROPS;
	}
	/* The connection has begun before the proxy had this address. */
	if (unlikely(proxy == KNOWN_PROXY) && c && !(x->s.flags & TCP_SYN))
		return UNPROVEN;
	if (unlikely(x->s.flags & TCP_RST)) {
		/* The server may accept a RST that conntrack does not, and then another connection. */
		if (c && state != AWAITED && is_checked(state))
			set_state(x, c, ENDED, 0);
		return x->s.end == x->s.seq || state == UNCHECKED ? PASSES : DROPS;
	}
	if (unlikely(x->s.flags & TCP_SYN)) {
		if (c && is_checked(state) && is_late_syn(x, c))
			return DROPS;
		/* A flowtable may forward it, and then judge never sees that a new connection begins. */
		if (c && has_server_name(state))
			set_state(x, c, AWAITED, 0);
		return is_plain(skb, &x->s) || ((state == UNCHECKED || state == SPARED) && !under_tls_rule(x)) ? PASSES : DROPS;
	}
	if (!c)
		return without_flow(x);
	if (state == UNCHECKED && is_turned(x, c))
		set_state(x, c, state = ENDED, 0);
	if (state == UNCHECKED || state == SPARED)
		return PASSES;
	if (state == AWAITED || !is_checked(state))
		return state == REFUSED ? RESETS : UNPROVEN;
	if (!stays_in_stream(x, c))
		return DROPS;
	if (state != PROVEN)
		return in_handshake(skb, leaves);
	return proven_avoids_cookies(skb, x, c) ? PASSES : DROPS;
}

/* accepted notes a SYN-ACK. Only the first one of a connection says where its streams begin. */
static __inline_always int accepted(struct __sk_buff *skb, struct check *x, struct ct *c)
{
	struct hello *h = hello_find(&x->k);
	__u8 state = c->hello;

	if (!is_plain(skb, &x->s)) {
		if (!(x->flags & POINT_AUDIT))
			return DROPS;
		set_state(x, c, SPARED, 0);
		return PASSES;
	}
	if (h && h->start == x->s.ack && h->server == x->s.seq + 1) {
		/* A repeated SYN must not make us forget the kept bytes. */
		if (state == AWAITED) {
			follow_server(x, c);
			set_state(x, c, h->name ? NAMED : BEGUN, h->name);
		}
		return PASSES;
	}
	/* A late copy must not begin the check again. But if the client has missed the first one, the next may have a new cookie. */
	bool missed = state == BEGUN && c->state == CT_NEW && h && h->start == x->s.ack && !h->kept.count;
	if ((state != AWAITED && !missed) || (h && !lock(h, &x->k)))
		return DROPS;
	follow_server(x, c);
	if (missed) { /* the client's stream stays in its place, and so do the kept bytes */
		h->server = x->s.seq + 1;
		unlock(h);
		return PASSES;
	}
	x->fresh.key = x->k;
	x->fresh.start = x->s.ack;
	x->fresh.server = x->s.seq + 1;
	x->fresh.used = name_clock();
	if (h)
		hello_delete(&x->k);
	if (!hello_add(&x->fresh))
		return DROPS;
	set_state(x, c, BEGUN, 0);
	return PASSES;
}

/* replied follows the server's stream, and ends the check when the server will take no further hello. */
static __inline_always int replied(struct __sk_buff *skb, struct check *x, struct ct *c, struct hello *h)
{
	const struct segment *s = &x->s;

	/* Other numbers are those of another connection, of a keepalive, or of a segment that has overtaken the first. */
	if (!h->answered && s->seq != h->server)
		return data_bytes(s) && s->end != h->server ? DROPS : PASSES;
	if (s->ack != h->start || s->end != s->seq)
		h->answered = true;
	bool has_both = h->retry && h->end && (__s32)(s->ack - h->start - h->end) >= 0;
	if (!has_both && (h->retry || h->reply.kind != REPLY_UNKNOWN || !data_bytes(s)))
		return PASSES;
	if (!lock(h, &x->k))
		return DROPS;
	bool in_order = has_both || h->reply.kind != REPLY_UNKNOWN || read_reply(skb, s, h, s->at + header_bytes(skb, s));
	h->retry |= h->reply.kind == REPLY_RETRY;
	if (!(has_both || h->reply.kind == REPLY_HELLO) || !h->name || h->refused) {
		unlock(h);
		return in_order ? PASSES : DROPS;
	}
	once(c->window) = h->server - h->start;
	set_state(x, c, PROVEN, h->name);
	hello_delete(&x->k);
	return PASSES;
}

/*
 * may_get_cookie is true if the endpoint may see this SYN-ACK. The state of its flow must not matter:
 * a client can end a connection while the SYN-ACK is on its way.
 */
__noinline int may_get_cookie(void)
{
	struct check *x = this_check();

	if (!x)
		return false;
	return !on_tls_port(x) || remember_cookie(x->s.seq + 1 - x->s.ack, x->q.self) || x->flags & POINT_AUDIT;
}

/* server_sends returns the fate of a packet for the endpoint. */
__noinline int server_sends(struct __sk_buff *skb, __be32 self, __u32 dir)
{
	struct check *x = this_check();

	if (!x)
		return DROPS;
	if (begin_check(skb, x, self, dir))
		return PASSES;
	bool is_error = x->s.error;
	if (is_error || may_be_relayed(x->k.dport)) {
		x->relayed = relay_received(skb);
		if (x->relayed != NEXT)
			return RELAYS;
	}
	if (is_error || x->k.proto != IPPROTO_TCP || x->s.flags & TCP_RST)
		return PASSES;
	if (unlikely((x->s.flags & (TCP_SYN | TCP_ACK)) == (TCP_SYN | TCP_ACK)) && !may_get_cookie())
		return DROPS;
	struct ct *c = ct_find(&x->k, ktime_get_coarse_ns());
	if (!c)
		return PASSES;
	__u8 state = c->hello;
	if (state == UNCHECKED && is_turned(x, c))
		set_state(x, c, ENDED, 0);
	if (!is_checked(state) || !(x->s.flags & TCP_ACK))
		return PASSES;
	if (unlikely(x->s.flags & TCP_SYN))
		return accepted(skb, x, c);
	if (state != AWAITED && !extends_stream(x, c)) {
		set_state(x, c, ENDED, 0);
		return DROPS;
	}
	struct hello *h = state == BEGUN || state == NAMED ? hello_find(&x->k) : NULL;
	return h && is_entry_of(h, &x->k) ? replied(skb, x, c, h) : PASSES;
}

/* record_reset records a reset that no hello has caused. */
__noinline int record_reset(void)
{
	struct check *x = this_check();

	if (!x)
		return 0;
	ask_about(x);
	__u32 kind = x->flags & POINT_HTTP && x->k.dport == htons(HTTP_PORT) ? OF_REQUEST : 0;
	return record_hello((x->s.flags == TCP_SYN ? HELLO_ALTERED : HELLO_UNPROVEN) | kind, -1);
}

/* goes_on is true if the client's packet may go on, perhaps as a RST. */
static __inline_always bool goes_on(struct __sk_buff *skb, __be32 self, int fate)
{
	if (likely(fate == PASSES))
		return true;
	count(self, DROP_GROUP, skb->len);
	if (fate == UNPROVEN)
		record_reset();
	return fate != DROPS && reset(skb);
}

/* relayed returns the verdict on a packet with the fate RELAYS. */
static __inline_always int relayed(void)
{
	struct check *x = this_check();

	return x ? x->relayed : DROP;
}

static __inline_always int hello_sent(struct __sk_buff *skb)
{
	__be32 self = 0;
	struct endpoint *ep = owner(skb, &self);

	if (!ep)
		return DROP;
	int fate = PASSES;
	if (skb->mark == MARK_RELAYED)
		skb->mark = 0;
	else
		fate = client_sends(skb, self, EGRESS, true);
	if (fate == RELAYS)
		return relayed();
	if (goes_on(skb, self, fate)) {
		__be32 daddr = ipv6 ? 0 : key_at(skb, ETH_HLEN + DESTINATION_AT);
		to_fast(skb, FAST_SENT, ep->flags, self, daddr, false);
		return to_stack(skb, ep->flags, self, daddr);
	}
	ends(DROPPED, self, DROP_GROUP);
	return DROP;
}

/* own_packet gives the verdict on a packet with MARK_HELLO: a probe, or our RST. */
static __inline_always int own_packet(struct __sk_buff *skb)
{
	struct check *x = this_check();

	skb->mark = 0;
	if (!x)
		return DROP;
	return x->probing ? probe_payload(skb, x) : NEXT;
}

static __inline_always int hello_received(struct __sk_buff *skb)
{
	__be32 self = 0;
	bool is_known = owner(skb, &self);
	int verdict = DROP;

	if (unlikely(skb->mark == MARK_HELLO)) {
		verdict = own_packet(skb);
	} else if (is_known) {
		int fate = server_sends(skb, self, INGRESS);
		verdict = fate == RELAYS ? relayed() : fate == PASSES ? NEXT : DROP;
	}
	if (verdict == NEXT)
		meter_offered(skb, self);
	return verdict;
}

static __inline_always int hello_at_hop(struct __sk_buff *skb)
{
	__be32 self = skb->cb[HOP_ADDRESS];
	__u32 framing = skb->cb[HOP_ETHERNET] ? 0 : IN_HOST;

	if (skb->mark == MARK_HELLO)
		return own_packet(skb);
	if (skb->cb[HOP_TO_CHILD])
		return server_sends(skb, self, INGRESS | framing) == PASSES ? NEXT : DROP;
	/* settle has not seen this packet. */
	return !skb_pull_data(skb, skb->len) && goes_on(skb, self, client_sends(skb, self, EGRESS | framing, false)) ? NEXT : DROP;
}

SEC("tc")
int hello_check(struct __sk_buff *skb)
{
	switch (skb->cb[CB_HOOK]) {
	case HELLO_SENT:
		return hello_sent(skb);
	case HELLO_RECEIVED:
		return hello_received(skb);
	case HELLO_AT_HOP:
		return hello_at_hop(skb);
	case RELAY_SENT:
		return from_relay(skb);
	case RELAY_ASKS:
		return has_proxy && is_for_proxy(skb) ? judge_target(skb) : judge_request(skb);
	}
	return DROP;
}

/* of_checked_flow is true if the client of a checked connection has sent the packet. */
static __inline_always bool of_checked_flow(struct __sk_buff *skb, bool resets)
{
	__u32 ifindex = skb->ingress_ifindex;
	struct attachment *a = map_lookup(&attachments, &ifindex);

	if (!a || !checks_hellos(a->addr))
		return false;
	struct check *x = this_check();
	if (!x || begin_check(skb, x, a->addr, EGRESS | IN_HOST) || x->flags & POINT_AUDIT)
		return false;
	struct ct *c = ct_find(&x->k, ktime_get_coarse_ns());
	if (!c || c->hello == UNCHECKED || c->hello == SPARED)
		return false;
	if (resets && !(x->s.flags & TCP_RST))
		record_reset();
	return true;
}

SEC("socket")
int hello_flow(struct __sk_buff *skb)
{
	return of_checked_flow(skb, false);
}

SEC("socket")
int hello_reset(struct __sk_buff *skb)
{
	return of_checked_flow(skb, true);
}

struct sample {
	struct server_name name; /* the test's copy of the result */
	struct kept kept;
	struct walk w;
};

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct sample);
} tls_sample SEC(".maps");

/* The packet is a segment's payload, and cb[0] its place in the stream. */
SEC("socket")
int hello_sample(struct __sk_buff *skb)
{
	__u32 only = 0;
	struct sample *s = map_lookup(&tls_sample, &only);

	if (!s)
		return 0;
	int result = walk_segment(skb, &s->kept, &s->w, 0, skb->cb[0], skb->cb[0] + skb->len);
	s->name = s->w.name[0];
	return result;
}
