//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Reads the start of the server's stream, to tell a ServerHello from a HelloRetryRequest. The server
 * may cut records and segments anywhere, so the reader takes one byte at a time.
 */

#ifndef MKNET_TLS_REPLY_H
#define MKNET_TLS_REPLY_H

#include "tls_maps.h"

/* Enough for two alerts, and for a record around each byte that we need. */
#define REPLY_BYTES 96

enum reply_kind { REPLY_UNKNOWN, REPLY_HELLO, REPLY_RETRY, REPLY_OTHER };

/* read_message judges the next byte of the first handshake message. */
static __inline_always int read_message(struct reply *r, __u8 b)
{
	/* A HelloRetryRequest is a ServerHello with a fixed random (RFC 8446, section 4.1.3). */
	const __u64 retry = 0x11619ae574ad21cf;
	enum { RANDOM_AT = 6 };
	__u8 i = r->message++;

	if (i < RANDOM_AT)
		return i || b == SERVER_HELLO ? REPLY_UNKNOWN : REPLY_OTHER;
	i -= RANDOM_AT;
	if (b != (__u8)(retry >> 8 * (i & 7)))
		return REPLY_HELLO;
	return i == 7 ? REPLY_RETRY : REPLY_UNKNOWN;
}

static __inline_always int read_reply_byte(struct reply *r, __u8 b)
{
	enum { HEADER_BYTES = 5 };

	if (r->header == HEADER_BYTES && r->left) {
		r->left--;
		/* A server of TLS 1.2 may warn of an unknown name first. */
		return r->type == ALERT ? REPLY_UNKNOWN : read_message(r, b);
	}
	r->header %= HEADER_BYTES;
	if (!r->header++)
		r->type = b;
	r->left = r->left << 8 | b; /* the header ends with the length */
	return r->type == ALERT || r->type == HANDSHAKE ? REPLY_UNKNOWN : REPLY_OTHER;
}

struct reply_walker {
	struct __sk_buff *skb;
	struct hello *h;
	__u32 origin; /* the offset that the stream's first byte would have in this packet */
};

static long reply_step(__attribute__((unused)) __u32 i, struct reply_walker *c)
{
	struct hello *h = c->h;
	__u8 b;

	if (skb_load_bytes(c->skb, c->origin + h->replied, &b, 1))
		return 1;
	h->reply.kind = h->replied++ < REPLY_BYTES ? read_reply_byte(&h->reply, b) : REPLY_OTHER;
	return h->reply.kind != REPLY_UNKNOWN;
}

/*
 * read_reply walks the new bytes of a segment; the caller has the lock. It returns false if the
 * segment has overtaken another one. Drop it then, or the server would never repeat its bytes.
 */
static __inline_always bool read_reply(struct __sk_buff *skb, const struct segment *s, struct hello *h, __u32 payload)
{
	__u32 from = s->seq - h->server, to = from + data_bytes(s);
	struct reply_walker c = {skb, h, payload - from};

	if (from > h->replied)
		return from > REPLY_BYTES;
	if (to > h->replied)
		loop(to - h->replied, reply_step, &c, 0);
	return true;
}

#endif
