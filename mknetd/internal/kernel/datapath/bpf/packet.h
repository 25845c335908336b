//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/* Reads packets: the tuple of the flow, and what conntrack needs. */

#ifndef MKNET_PACKET_H
#define MKNET_PACKET_H

#include "policy_maps.h"

struct tuple {
	__be32 saddr, daddr;
	__be16 sport, dport; /* ICMP queries: the identifier, twice */
	__u8 proto;
	bool fragment;	 /* any fragment, the first included */
	bool ports;	 /* sport and dport are valid, or the protocol has no ports */
	bool begins;	 /* may be the first packet of a flow */
	bool icmp_error; /* quotes a packet of another flow */
	__u16 header;	 /* bytes of IP and transport header */
};

static __inline_always bool has_ports(__u8 proto)
{
	return proto == IPPROTO_TCP || proto == IPPROTO_UDP || proto == IPPROTO_SCTP ||
	       proto == IPPROTO_DCCP || proto == IPPROTO_UDPLITE;
}

static __inline_always bool is_query(__u8 type)
{
	return type == ICMP_ECHO || type == ICMP_TIMESTAMP || type == ICMP_ECHOREPLY || type == ICMP_TIMESTAMPREPLY;
}

#define TCP_FIN 0x01
#define TCP_SYN 0x02
#define TCP_RST 0x04
#define TCP_ACK 0x10

/* transport reads the transport header at offset bytes into t. */
static __inline_always void transport(struct __sk_buff *skb, __u32 offset, struct tuple *t)
{
	__be16 h[7];

	if (t->proto == IPPROTO_TCP) {
		if (skb_load_bytes(skb, offset, h, 14))
			return;
		__u8 *b = (__u8 *)h;
		t->sport = h[0];
		t->dport = h[1];
		t->begins = (b[13] & (TCP_SYN | TCP_ACK)) == TCP_SYN;
		t->header += b[12] >> 4 << 2;
	} else if (has_ports(t->proto)) {
		if (skb_load_bytes(skb, offset, h, 4))
			return;
		t->sport = h[0];
		t->dport = h[1];
		t->begins = true;
		t->header += 8;
	} else if (t->proto == IPPROTO_ICMP) {
		if (skb_load_bytes(skb, offset, h, 8))
			return;
		__u8 type = icmp_type(*(__u8 *)h);
		if (is_query(type))
			t->sport = t->dport = h[2];
		t->begins = type == ICMP_ECHO || type == ICMP_TIMESTAMP;
		t->icmp_error = type == ICMP_DEST_UNREACH || type == ICMP_SOURCE_QUENCH || type == ICMP_REDIRECT ||
				type == ICMP_TIME_EXCEEDED || type == ICMP_PARAMETERPROB;
	} else {
		t->begins = true;
	}
	t->ports = true;
}

/* parse fills t from a frame between two endpoints. It makes pointers into the packet invalid. */
static __inline_always void parse(struct __sk_buff *skb, __be32 saddr, __be32 daddr, struct tuple *t)
{
	struct header h;

	*t = (struct tuple){.saddr = saddr, .daddr = daddr};
	if (!frame_header(skb, &h))
		return;
	t->proto = h.ip.proto;
	t->fragment = fragment(&h.ip);
	t->header = h.length;
	if (!(h.ip.frag_off & htons(IP_OFFSET)))
		transport(skb, ETH_HLEN + h.length, t);
}

/* Bytes of the longest header that we read in an ICMP error. */
#define MAX_QUOTED 60

/* quoted_header reads the header at an offset in an ICMP error. Its transport header must follow. */
static __inline_always bool quoted_header(struct __sk_buff *skb, __u32 at, struct header *h)
{
	return keyed_header(skb, at, h) && h->length <= MAX_QUOTED && !(h->ip.frag_off & htons(IP_OFFSET));
}

/*
 * quoted fills q from the packet inside the ICMP error t (RFC 792: its IP header and at
 * least 8 bytes). It returns false if the packet is unreadable, or did not go to the error's sender.
 */
static __noinline bool quoted(struct __sk_buff *skb, const struct tuple *t, struct tuple *q)
{
	struct header in;
	__u32 offset = ETH_HLEN + t->header + 8;
	__be16 h[4];

	if (!quoted_header(skb, offset, &in) || in.ip.daddr != t->saddr)
		return false;
	*q = (struct tuple){.saddr = in.ip.saddr, .daddr = in.ip.daddr, .proto = in.ip.proto};
	if (!has_ports(q->proto) && q->proto != IPPROTO_ICMP)
		return true;
	if (skb_load_bytes(skb, offset + in.length, h, sizeof(h)))
		return false;
	if (q->proto == IPPROTO_ICMP) {
		q->sport = q->dport = h[2];
	} else {
		q->sport = h[0];
		q->dport = h[1];
	}
	return true;
}

#define SECOND 1000000000ULL

/* The fields of a packet that are not in the key. */
struct segment {
	__u32 seq, ack;
	__u32 end;    /* sequence number after the last byte */
	__u16 window; /* not scaled */
	__u8 flags;   /* TCP flags; 0 if unknown */
	__u8 scale;   /* window scale option of a SYN, or NO_SCALE */
	bool request; /* ICMP query, not a reply */
	bool error;   /* ICMP error: belongs to the flow inside it */
	__u16 at;     /* offset of the transport header */
};

#define NO_SCALE 0xff

/* window_scale finds the window scale option of a SYN (RFC 7323) between two offsets. */
__noinline int window_scale(struct __sk_buff *skb, __u32 from, __u32 to)
{
	__u8 o[3];

	for (int i = 0; i < 12 && from + 3 <= to; i++) {
		if (skb_load_bytes(skb, from, o, 3))
			break;
		if (o[0] == 0)
			break;
		if (o[0] == 1) {
			from++;
			continue;
		}
		if (o[0] == 3 && o[1] == 3)
			return o[2] < 14 ? o[2] : 14;
		if (o[1] < 2)
			break;
		from += o[1];
	}
	return NO_SCALE;
}

static __inline_always __u32 transport_bytes(__u8 proto)
{
	switch (proto) {
	case IPPROTO_TCP:
		return 20;
	case IPPROTO_SCTP:
		return 12;
	case IPPROTO_UDP:
	case IPPROTO_ICMP:
		return 8;
	}
	return 0;
}

/* load_peer sets the peer of k from the IPv6 header at an offset. */
static __inline_always bool load_peer(struct __sk_buff *skb, __u32 at, __u32 hook, struct flow_id *k)
{
	return !ipv6 || !skb_load_bytes(skb, at + (hook == EGRESS ? DESTINATION_AT : SOURCE_AT), &k->peer, sizeof(k->peer));
}

/*
 * read_packet fills k (without the hook) and s. It returns 0, or a reason if the packet
 * is unreadable. Lengths come from the IP header, because a frame may have padding.
 */
__noinline int read_packet(struct __sk_buff *skb, __u32 dir, struct flow_id *k, struct segment *s)
{
	struct header h;
	struct iphdr *ip = &h.ip;
	union {
		__u8 b[16];
		__be16 h[8];
		__be32 w[4];
	} t;

	if (!k || !s || !keyed_header(skb, ip_at(dir), &h) || !load_peer(skb, ip_at(dir), way(dir), k))
		return PARSE_DROP;
	__u16 frag = ntohs(ip->frag_off);
	__u32 header = h.length, total = ntohs(ip->tot_len), need = transport_bytes(ip->proto);
	if (!total) /* longer than 64 KiB: BIG TCP */
		total = skb->len - ip_at(dir);
	k->saddr = ip->saddr;
	k->daddr = ip->daddr;
	k->proto = ip->proto;
	s->scale = NO_SCALE;
	s->at = ip_at(dir) + header;
	if (!need)
		return 0;
	struct frag_key fk;
	if (unlikely(frag & IP_OFFSET)) {
		__u32 datagram = frag_place(ip, &fk);
		struct frag *f = map_lookup(&policy_fragments, &fk);
		if (!f || f->datagram != datagram || (long long)(ktime_get_coarse_ns() - f->seen) > (long long)(5 * SECOND))
			return NO_FRAGMENT;
		k->sport = f->sport;
		k->dport = f->dport;
		return 0;
	}
	if (total < header + need || skb_load_bytes(skb, s->at, &t, need == 8 || need == 12 ? 8 : 16))
		return PARSE_DROP;
	if (ip->proto == IPPROTO_ICMP) {
		t.b[0] = icmp_type(t.b[0]);
		if (is_query(t.b[0])) {
			k->sport = k->dport = t.h[2];
			s->request = t.b[0] == ICMP_ECHO || t.b[0] == ICMP_TIMESTAMP;
		}
		s->error = t.b[0] == ICMP_DEST_UNREACH || t.b[0] == ICMP_TIME_EXCEEDED || t.b[0] == ICMP_PARAMETERPROB;
	} else {
		k->sport = t.h[0];
		k->dport = t.h[1];
	}
	if (ip->proto == IPPROTO_TCP) {
		__u32 bytes = t.b[12] >> 4 << 2;
		if (bytes < 20 || total < header + bytes)
			return PARSE_DROP;
		s->flags = t.b[13] & (TCP_SYN | TCP_ACK | TCP_FIN | TCP_RST);
		s->seq = __builtin_bswap32(t.w[1]);
		s->ack = __builtin_bswap32(t.w[2]);
		s->window = ntohs(t.h[7]);
		s->end = s->seq + (total - header - bytes) + (s->flags & TCP_FIN);
		if (unlikely(s->flags & TCP_SYN))
			s->scale = window_scale(skb, s->at + 20, s->at + bytes);
	}
	if (unlikely(frag & IP_MF)) {
		__u32 datagram = frag_place(ip, &fk);
		struct frag f = {.sport = k->sport, .dport = k->dport, .datagram = datagram, .seen = ktime_get_coarse_ns()};
		map_update(&policy_fragments, &fk, &f, BPF_ANY);
	}
	return 0;
}

#endif
