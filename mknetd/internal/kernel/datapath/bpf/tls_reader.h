//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Reads the server name of a TLS connection while its first segments pass.
 *
 * It holds no packet and puts no stream together. For each segment it walks the stream from
 * its start, and keeps only the bytes that the walk reads: types, lengths and the name. A
 * segment passes if it agrees with the kept bytes and leaves no unread one behind it. So a
 * server that gets any of the passed segments finds the same name.
 */

#ifndef MKNET_TLS_READER_H
#define MKNET_TLS_READER_H

#include "kernel.h"

static long (*loop)(__u32 times, void *step, void *context, __u64 flags) = (void *)181; /* Linux 5.17 */

/* The result of a check. Flow records have these numbers, so never change one. */
enum hello_result {
	HELLO_PASSES = 1,
	HELLO_NOT_LISTED = 2,
	HELLO_UNPAIRED = 3, /* the endpoint has not resolved this name to this address */
	HELLO_NO_NAME = 4,
	HELLO_NOT_TLS = 5,
	HELLO_ALTERED = 6,
	HELLO_UNPROVEN = 7,  /* the segment belongs to no connection that we have checked */
	HELLO_TOO_EARLY = 8, /* a segment before this one is missing; never recorded */
};

/* RFC 8446, sections 4 and 5.1. */
enum { CHANGE_CIPHER_SPEC = 20, ALERT = 21, HANDSHAKE = 22, APPLICATION_DATA = 23 };
enum { CLIENT_HELLO = 1, SERVER_HELLO = 2 };
#define LONGEST_RECORD (16384 + 256)
#define LONGEST_NAME 254 /* with a final dot */

/* Enough for two hellos, each with the longest name and 40 extensions. */
#define KEPT 896

struct kept {
	__u32 count;
	__u8 bytes[KEPT];
};

enum field { AT_TYPE, AT_LENGTH, AT_SESSION, AT_SUITES, AT_COMPRESSION, AT_EXTENSIONS, AT_EXTENSION, AT_LIST, AT_LETTER, AT_VERSION };

/* In lower case, without a final dot, and filled up with zeros. */
struct server_name {
	__u64 text[32];
	__u32 length; /* 0 until it is whole */
	__u32 odd;    /* it has bytes that no host name has */
};

struct walk {
	__u32 from, to; /* the segment's place in the stream */
	__u32 payload;	/* and in the packet */

	__u32 at, read; /* place in the stream, and in the kept bytes */
	__u64 value, header;
	__u32 record, left, skip; /* bytes left of the record, of the hello, and to skip */
	__u32 letters, letter;
	__u8 field, need, header_bytes, named, differs;

	__u8 hellos; /* whole ones */
	__u8 result;
	__u32 end; /* place behind the last whole hello */
	struct server_name name[2];
};

struct walker {
	struct __sk_buff *skb;
	struct kept *kept;
	struct walk *w;
};

static __inline_always void expect(struct walk *w, __u8 field, __u8 need, __u32 skip)
{
	w->field = field;
	w->need = need;
	w->skip = skip;
	w->value = 0;
}

/* read_letter notes one byte of the name. A second hello must have the name of the first. */
static __inline_always int read_letter(struct walk *w, __u8 b)
{
	struct server_name *n = w->hellos ? &w->name[1] : &w->name[0];
	__u8 i = w->letter++;
	bool last = w->letter == w->letters;

	if ((__u8)(b - 'A') < 26)
		b |= 0x20;
	/* nginx reads "a.test:1.b.test" as a.test. */
	if ((__u8)(b - 'a') >= 26 && (__u8)(b - '0') >= 10 && b != '-' && b != '.' && b != '_')
		n->odd = true;
	if (last && b == '.') {
		b = 0;
		w->letter--;
	}
	((__u8 *)n->text)[i] = b;
	w->differs |= ((__u8 *)w->name[0].text)[i] ^ b;
	if (!last) {
		expect(w, AT_LETTER, 1, 0);
		return 0;
	}
	n->length = w->letter;
	w->named = true;
	expect(w, AT_EXTENSION, 4, 0);
	if (w->differs || n->length != w->name[0].length)
		return HELLO_ALTERED;
	return !n->length ? HELLO_NO_NAME : n->odd ? HELLO_NOT_LISTED : 0;
}

static __inline_always bool is_record_type(__u8 b)
{
	return b >= CHANGE_CIPHER_SPEC && b <= APPLICATION_DATA;
}

/* is_version judges the first byte of a record's version. It should be 3, but Go's servers take more. */
static __inline_always bool is_version(__u8 b)
{
	return b < 0x10;
}

/* read_field judges a whole field of a ClientHello (RFC 8446, section 4.1.2). It returns 0 to go on. */
static __inline_always int read_field(struct walk *w)
{
	__u64 v = w->value;
	int result;

	switch (w->field) {
	case AT_TYPE:
		expect(w, AT_LENGTH, 3, 0);
		return v == CLIENT_HELLO && w->hellos < 2 ? 0 : HELLO_NOT_TLS;
	case AT_LENGTH:
		w->left = v;
		expect(w, AT_SESSION, 1, 34); /* version and random */
		/* No other record may begin inside the first header, see is_harmless; read_header checks its version. */
		if (w->at != 5 + 4 || !is_record_type(w->header >> 8) || !is_version(w->header))
			break;
		/*
		 * Such a record gets its length from the hello's, and its content begins with the last byte of that.
		 * It must be too long for an alert. With version 3 it must begin with 0xff, which no server takes.
		 */
		if (v < w->record || ((__u8)w->header == 3 && v != w->record))
			return HELLO_NOT_TLS;
		if ((__u8)v == CLIENT_HELLO)
			expect(w, AT_VERSION, 1, 0);
		break;
	case AT_VERSION: /* with 3, that record's hello is too long for any server */
		expect(w, AT_SESSION, 1, 33);
		if (v != 3)
			return HELLO_NOT_TLS;
		break;
	case AT_SESSION:
		expect(w, AT_SUITES, 2, v);
		break;
	case AT_SUITES:
		expect(w, AT_COMPRESSION, 1, v);
		break;
	case AT_COMPRESSION:
		expect(w, AT_EXTENSIONS, 2, v);
		break;
	case AT_EXTENSIONS:
		if (v != w->left)
			return HELLO_NOT_TLS;
		expect(w, AT_EXTENSION, 4, 0);
		break;
	case AT_EXTENSION:
		if (v >> 16) { /* server_name has the type 0 */
			expect(w, AT_EXTENSION, 4, v & 0xffff);
			break;
		}
		if (w->named || v < 5 + 1 || v > 5 + LONGEST_NAME)
			return HELLO_NOT_TLS;
		w->letters = v - 5;
		w->letter = 0;
		expect(w, AT_LIST, 5, 0);
		break;
	case AT_LIST: /* exactly one host name, RFC 6066, section 3 */
		if (v != ((__u64)(w->letters + 3) << 24 | w->letters))
			return HELLO_NOT_TLS;
		expect(w, AT_LETTER, 1, 0);
		break;
	default:
		if ((result = read_letter(w, v)))
			return result;
	}
	if (w->skip != w->left)
		return w->skip + w->need <= w->left ? 0 : HELLO_NOT_TLS;
	if (w->field != AT_EXTENSION && w->field != AT_EXTENSIONS)
		return HELLO_NOT_TLS;
	return w->named ? 0 : HELLO_NO_NAME;
}

/* read_header judges the header of a record. It returns 0 to go on. */
static __inline_always int read_header(struct walk *w)
{
	__u8 type = w->header >> 32, major = w->header >> 24;
	__u32 length = w->header & 0xffff;

	w->header_bytes = 0;
	if (major != 3 || is_record_type(w->header >> 16) || !length || length > LONGEST_RECORD)
		return HELLO_NOT_TLS;
	if (type == HANDSHAKE)
		w->record = length;
	else if (w->hellos && w->field == AT_TYPE && (type == CHANGE_CIPHER_SPEC || type == ALERT || type == APPLICATION_DATA))
		w->at += length; /* a second hello may come behind early data */
	else
		return HELLO_NOT_TLS;
	return 0;
}

/* walk_byte reads or skips. It returns 0 to go on. */
static __inline_always int walk_byte(struct __sk_buff *skb, struct kept *kept, struct walk *w)
{
	__u8 b;

	if (w->record && w->skip) {
		__u32 n = w->skip < w->record ? w->skip : w->record;
		w->at += n;
		w->skip -= n;
		w->record -= n;
		w->left -= n;
		return 0;
	}
	if (!w->left && w->field > AT_LENGTH) {
		w->hellos++;
		w->end = w->at;
		w->named = false;
		w->left = 4;
		expect(w, AT_TYPE, 1, 0);
	}
	__u64 n = w->read++;
	opaque(n);
	if (n >= KEPT)
		return HELLO_NOT_TLS;
	if (w->at >= w->from && w->at < w->to) {
		if (skb_load_bytes(skb, w->payload + w->at - w->from, &b, 1))
			return HELLO_TOO_EARLY;
		if (n >= kept->count) {
			kept->bytes[n] = b;
			kept->count = n + 1;
		} else if (kept->bytes[n] != b) {
			return HELLO_ALTERED;
		}
	} else if (n >= kept->count) {
		return w->at >= w->to ? HELLO_PASSES : HELLO_TOO_EARLY;
	}
	b = kept->bytes[n];
	w->at++;
	if (w->record) {
		w->record--;
		w->left--;
		w->value = w->value << 8 | b;
		return --w->need ? 0 : read_field(w);
	}
	/* A client of another protocol may send fewer bytes than a header has, and then wait. */
	if (!w->header_bytes && !is_record_type(b))
		return HELLO_NOT_TLS;
	w->header = w->header << 8 | b;
	return ++w->header_bytes < 5 ? 0 : read_header(w);
}

static long walk_step(__attribute__((unused)) __u32 i, struct walker *c)
{
	int result = walk_byte(c->skb, c->kept, c->w);

	if (!result)
		return 0;
	c->w->result = result;
	return 1;
}

/*
 * walk_segment returns the result for the bytes at the offset payload of the packet, which are
 * those from "from" to "to" of the stream. If w->name[0] is whole, the caller must judge it.
 */
static __inline_always int walk_segment(struct __sk_buff *skb, struct kept *kept, struct walk *w, __u32 payload, __u32 from, __u32 to)
{
	struct walker c = {skb, kept, w};

	__builtin_memset(w, 0, sizeof(*w));
	w->from = from;
	w->to = to;
	w->payload = payload;
	w->left = 4;
	w->need = 1;
	loop(2 * KEPT + 2, walk_step, &c, 0);
	return w->result ?: HELLO_NOT_TLS;
}

#endif
