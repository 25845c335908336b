//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Reports what happens to single packets, for `mknetd trace`.
 *
 * Without a session, a program only reads trace_until. With one, it compares each
 * packet with the sessions and reports those that match. Each session has an end time,
 * so it also stops if the daemon dies.
 */

#ifndef MKNET_TRACE_H
#define MKNET_TRACE_H

#include "hooks.h"
#include "packet.h"
#include "policy_maps.h"

enum traces { TRACE_SESSIONS = 16 };

/* End of the last session, CLOCK_MONOTONIC in ns; 0: no session. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __u64);
} trace_until SEC(".maps");

/* A flow to report, in both directions. The daemon writes until last. */
struct trace_session {
	__u64 until;	 /* CLOCK_MONOTONIC, ns; 0: no session */
	struct address from, to; /* all 0: any */
	__be16 port;	 /* destination port; 0: any */
	__u16 proto;
	__u32 zero;
};

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, TRACE_SESSIONS);
	__type(key, __u32);
	__type(value, struct trace_session);
} trace_sessions SEC(".maps");

/* The current packet. Programs on one CPU do not interrupt each other. */
struct trace_packet {
	__u64 began; /* CLOCK_MONOTONIC, ns */
	__u64 lost;  /* events of this CPU without room in the buffer, since the start */
	__u16 sessions, replies; /* bit sets: sessions that want the packet, and those to which it is a reply */
	__u32 hook;
	struct flow_id key;
	struct address source, destination;
};

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct trace_packet);
} trace_packets SEC(".maps");

/* An event for the daemon. */
struct trace_event {
	__u64 began; /* CLOCK_MONOTONIC, ns: the same for all events of one run */
	__u16 sessions, replies;
	__u8 hook;
	__u8 dir; /* EGRESS or INGRESS of the endpoint; 0: none */
	__be32 endpoint; /* endpoint with these rules */
	__u16 reason;
	__u16 detail; /* of a tier: the rule or NO_RULE; from reason 500 on: enum outcome */
};

struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, 256 * 1024);
	__type(value, struct trace_event);
} trace_events SEC(".maps");

/*
 * trace reports a step of the current packet. The low 16 bits of its first argument
 * are a reason, the others its detail. Reasons from 500 on end the packet.
 */
__noinline int trace(__u32 what, __be32 self, __u32 dir)
{
	__u32 zero = 0;
	struct trace_packet *p = map_lookup(&trace_packets, &zero);

	if (!p || !p->sessions)
		return 0;
	struct trace_event *e = ringbuf_reserve(&trace_events, sizeof(*e), 0);
	if (!e) {
		p->lost++;
		goto out;
	}
	*e = (struct trace_event){
		.began = p->began,
		.sessions = p->sessions,
		.replies = p->replies,
		.hook = p->hook,
		.dir = way(dir),
		.endpoint = self,
		.reason = what,
		.detail = what >> 16,
	};
	ringbuf_submit(e, 0);
out:
	if ((what & 0xffff) >= REDIRECTED)
		p->sessions = 0; /* the next packet may match no session */
	return 0;
}

static __inline_always bool fits(const struct address *wanted, const struct address *a)
{
	return !(wanted->w[0] | wanted->w[1] | wanted->w[2] | wanted->w[3]) || same_address(wanted, a);
}

/*
 * wants returns 1 if the session wants the current packet, 2 if it is a reply, else 0. It is
 * a function of its own, so that the verifier checks it only once.
 */
__noinline int wants(__u32 session)
{
	__u32 zero = 0;
	struct trace_session *s = map_lookup(&trace_sessions, &session);
	struct trace_packet *p = map_lookup(&trace_packets, &zero);

	if (!s || !p || s->until <= p->began || s->proto != p->key.proto)
		return 0;
	const struct flow_id *k = &p->key;
	if (fits(&s->from, &p->source) && fits(&s->to, &p->destination) && (!s->port || s->port == k->dport))
		return 1;
	if (fits(&s->from, &p->destination) && fits(&s->to, &p->source) && (!s->port || s->port == k->sport))
		return 2;
	return 0;
}

/* find_sessions returns true if a session wants the current packet. by_origin is the detail of ENTERED. */
__noinline int find_sessions(__u32 by_origin)
{
	__u32 zero = 0;
	struct trace_packet *p = map_lookup(&trace_packets, &zero);

	if (!p)
		return false;
	p->sessions = p->replies = 0;
	for (__u32 i = 0; i < TRACE_SESSIONS; i++) {
		int how = wants(i);
		if (how)
			p->sessions |= 1 << i;
		if (how == 2)
			p->replies |= 1 << i;
	}
	if (!p->sessions)
		return false;
	trace(ENTERED | by_origin << 16, 0, 0);
	return true;
}

/* trace_match returns true if a session wants the packet, and makes it the current one. */
__noinline int trace_match(struct __sk_buff *skb, __u32 hook)
{
	__u32 zero = 0;
	struct segment s = {};
	/* In the map, because the verifier would follow every possible value of a variable. */
	struct trace_packet *p = map_lookup(&trace_packets, &zero);

	if (!p)
		return false;
	p->key = (struct flow_id){};
	__u32 dir = hook >= HOST_EGRESS ? IN_HOST : 0;
	if (read_packet(skb, dir, &p->key, &s) || !address_at(skb, ip_at(dir) + SOURCE_AT, &p->source) ||
	    !address_at(skb, ip_at(dir) + DESTINATION_AT, &p->destination))
		return false;
	p->began = ktime_get_ns();
	p->hook = hook;
	return find_sessions(false);
}

/* trace_origin matches the current packet again, by the destination in q. */
static __noinline void trace_origin(const struct question *q)
{
	__u32 zero = 0;
	struct trace_packet *p = map_lookup(&trace_packets, &zero);

	if (!p || p->sessions || p->hook != HOST_EGRESS)
		return;
	p->destination = q->address;
	p->key.dport = htons(q->key);
	find_sessions(true);
}

/* tracing returns true if there is a session. */
static __inline_always bool tracing(void)
{
	__u32 zero = 0;
	__u64 *until = map_lookup(&trace_until, &zero);

	return until && *until;
}

/* begins returns TOLD if a session wants the packet. */
static __inline_always __u32 begins(struct __sk_buff *skb, __u32 hook)
{
	return unlikely(tracing()) && trace_match(skb, hook) ? TOLD : 0;
}

#endif
