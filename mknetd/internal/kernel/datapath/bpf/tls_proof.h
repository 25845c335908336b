//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Keeps a proof with its connection. A server with SYN cookies needs no SYN for a second connection
 * on the same ports: one segment with the numbers of a cookie is enough, if the first connection is gone.
 * We may see that end too late, or never.
 */

#ifndef MKNET_TLS_PROOF_H
#define MKNET_TLS_PROOF_H

#include "tls_guards.h"

/*
 * Linux takes a segment for a cookie if its two numbers are as far apart as in the handshake, give
 * or take the index of an MSS (check_tcp_syn_cookie). Other systems want the very same numbers.
 */
#define COOKIE_SLACK 3

/* If a number moves so far, the segment is no cookie any more. */
#define COOKIE_STEP 8

/* is_cookie is true if this segment, or one that GSO cuts from it, has numbers with this gap. */
static __inline_always bool is_cookie(struct __sk_buff *skb, const struct segment *s, __u32 gap)
{
	__u32 ahead = s->ack - s->seq - gap + COOKIE_SLACK, each = skb->gso_size;

	if (each && ahead < skb->len)
		ahead %= each;
	return ahead <= 2 * COOKIE_SLACK;
}

enum { SEQ_AT = 4, ACK_AT = 8 };

/* renumber replaces the number at an offset of the TCP header. */
static __noinline bool renumber(struct __sk_buff *skb, const struct segment *s, __u32 at, __u32 from, __u32 to)
{
	__be32 number = __builtin_bswap32(to);

	/* With so small parts, the next one would become the cookie. */
	if (skb->gso_size && skb->gso_size < 2 * COOKIE_STEP)
		return false;
	return !l4_csum_replace(skb, s->at + CHECKSUM_AT, __builtin_bswap32(from), number, sizeof(number)) &&
	       !skb_store_bytes(skb, s->at + at, &number, sizeof(number), 0);
}

/*
 * spoil_cookie changes a segment of a proven connection so that it can begin no other one. A drop would
 * hang an honest client that has sent as many bytes as it has got. The living connection takes no
 * harm: TCP accepts data and probes with an older ACK, and an ACK from a later place in the window.
 */
static __inline_always bool spoil_cookie(struct __sk_buff *skb, const struct check *x, const struct ct *c)
{
	const struct segment *s = &x->s;
	const struct ct *server = ct_opposite(c, &x->k);

	if (s->end == s->seq && server && (__s32)(s->seq - server->ack) >= 0)
		return renumber(skb, s, SEQ_AT, s->seq, s->seq + COOKIE_STEP);
	return renumber(skb, s, ACK_AT, s->ack, s->ack - COOKIE_STEP);
}

/*
 * keeps_start is spoil_cookie for a handshake. No ACK may go back beyond the server's first byte. So a
 * stream can still begin up to COOKIE_SLACK bytes late, and the reader lets no record begin there.
 */
static __inline_always bool keeps_start(struct __sk_buff *skb, const struct segment *s, const struct hello *h)
{
	__u32 got = s->ack - h->server, from = s->seq - h->start;

	/* Until the server shows that it has the connection, any segment may be the one that makes it. */
	if (!h->answered)
		return !got && (!from || from > COOKIE_SLACK);
	if (!got || !is_cookie(skb, s, h->server - h->start))
		return true;
	return renumber(skb, s, ACK_AT, s->ack, got < COOKIE_STEP ? h->server : s->ack - COOKIE_STEP);
}

/* is_late_syn is true for a copy of a living connection's own SYN. It would end the proof of an honest client. */
static __noinline bool is_late_syn(const struct check *x, const struct ct *c)
{
	const struct ct *server = c->state == CT_ESTABLISHED ? ct_opposite(c, &x->k) : NULL;

	return server && server->ack - (x->s.seq + 1) <= 0xffff && (__s64)(ktime_get_coarse_ns() - c->seen) < (__s64)(10 * SECOND);
}

/* follow_server begins with the SYN-ACK. */
static __noinline void follow_server(const struct check *x, const struct ct *c)
{
	struct ct *server = ct_opposite(c, &x->k);

	if (!server)
		return;
	server->fin = x->s.seq + 1;
	server->flags |= CT_FOLLOWED;
}

/* A segment may be overtaken by ACKs for so many bytes. If it is later, TCP repeats it with a new ACK. */
#define LATE_ACK 0xffff

/*
 * stays_in_stream is true if the client acknowledges a recent place in its server's stream. The cookie of
 * an earlier SYN lies elsewhere, and the host's conntrack lets any old number pass. Once the client has
 * the server's FIN it cannot go back, or the replies of another connection would pass for repeated ones.
 */
static __noinline bool stays_in_stream(const struct check *x, struct ct *c)
{
	const struct ct *server = ct_opposite(c, &x->k);

	if (!server || !(server->flags & CT_FOLLOWED)) /* release 0.4 has begun the connection */
		return server != NULL;
	/* In this order, or another CPU could move the ACK beyond the end that we have read. */
	__u32 acked = once(c->ack), sent = once(server->fin);
	__u32 open = sent - acked, behind = sent - x->s.ack;
	if (behind < open)
		c->ack = x->s.ack;
	return behind <= open || (behind - open <= LATE_ACK && (open || !(server->flags & CT_FIN)));
}

/* extends_stream follows a segment of the server. It is false for bytes behind the FIN, which only another connection can send. */
static __noinline bool extends_stream(const struct check *x, const struct ct *c)
{
	struct ct *server = ct_opposite(c, &x->k);

	if (!server)
		return true;
	ct_follow(server, &x->s); /* a flowtable hides the segment from ct_tcp */
	return !(server->flags & CT_FIN) || (__s32)(x->s.end - server->fin) <= 0;
}

#endif
