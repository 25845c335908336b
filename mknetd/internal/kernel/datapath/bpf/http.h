//go:build ignore

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Leads the connections of http rules through the relay, and judges the names that it reads. See
 * POLICY.md, "The HTTP relay". Package httprelay mirrors the numbers and layouts. A relay may be of
 * another build, so never change them.
 *
 * The relay splits a connection into two legs with the same addresses and ports. The client's leg
 * never enters the host stack. The server's leg enters it by the endpoint's link.
 */

#ifndef MKNET_HTTP_H
#define MKNET_HTTP_H

#include "outcome.h"
#include "tls_guards.h"
#include "tls_names.h"

enum { TAKEN = 4, TO_INGRESS = 1 }; /* TC_ACT_STOLEN, BPF_F_INGRESS */

/* The places in http_relay. mknetd writes the first, and the DNS proxy the second. */
enum { RELAY_WANTED, RELAY_LINK };

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 2);
	__type(key, __u32);
	__type(value, __u32);
} http_relay SEC(".maps");

/* The relay's MAC address is 02:6d:6b:00:00:00. It returns a SYN with another last byte. */
enum { RELAY_ADMITS = 1, RELAY_REFUSES = 2 };

/* The EtherType of a client's SYN, so that the relay's kernel does not answer it yet. It is local (IEEE 802). */
#define ETH_P_ANNOUNCED 0x88b5

/* The conntrack entries of the client's leg have this scope. Two of their fields have other uses. */
#define CLIENT_LEG 1
#define relay_link(c) ((c)->ack)
#define relay_client(c) ((c)->fin) /* the low half of the endpoint's id */

/* In a record's result: it is about a request, and not about a hello. */
#define OF_REQUEST 0x100

/* client_leg returns the entry of the check's connection, if it goes through the relay. */
static __noinline struct ct *client_leg(struct check *x, const struct flow_id *k)
{
	if (k->proto != IPPROTO_TCP || !may_be_relayed(k->dport))
		return NULL;
	x->leg = *k;
	x->leg.scope = CLIENT_LEG;
	return ct_find(&x->leg, ktime_get_coarse_ns());
}

/* set_leg_state chooses the lifetime of both entries. The relay's keepalives come well within an hour. */
static __noinline void set_leg_state(const struct check *x, struct ct *c, __u8 state)
{
	struct ct *o = ct_opposite(c, &x->leg);

	c->state = state;
	c->flags |= CT_ONE_SIDED;
	if (!o)
		return;
	o->state = state;
	o->flags |= CT_ONE_SIDED;
}

/* leg_goes_on is false if a change of the rules has revoked the client's leg. The relay may still have data for it. */
__noinline int leg_goes_on(void)
{
	struct check *x = this_check();
	struct attached a;

	if (!x)
		return false;
	struct ct *c = client_leg(x, &x->k);
	if (!c)
		return false;
	ct_refresh(&x->leg, c, ktime_get_coarse_ns());
	if (!point_read(x->q.self, &a) || a.egress == c->attach_epoch)
		return true;
	about(&x->q, &x->k, false, c->spare)->only_kept = has_server_name(c->hello);
	int verdict = layers(&x->q, EGRESS);
	if (verdict > 0) {
		c->attach_epoch = a.egress;
		return true;
	}
	record_flow(&x->k, &x->s, &x->q, EGRESS | RECORD_REVOKED, verdict);
	set_leg_state(x, c, CT_FIN_WAIT);
	return false;
}

/* to_relay sends a frame to the relay behind a link. */
static __noinline int to_relay(struct __sk_buff *skb, __u32 link)
{
	const __u8 mac[ETH_ALEN] = {0x02, 0x6d, 0x6b};

	return skb_store_bytes(skb, 0, mac, sizeof(mac), 0) ? DROP : redirect(link, 0);
}

/* clamp_mss does for the client's leg what clampMSS does in the table. Every usual SYN has that option first. */
static __noinline void clamp_mss(struct __sk_buff *skb, const struct segment *s, __u32 mtu)
{
	enum { MSS_OPTION = 0x0204 }; /* kind and length, RFC 9293 */
	__be16 option[2], most = htons(mtu - (s->at - ETH_HLEN) - TCP_BYTES);

	if (skb_load_bytes(skb, s->at + TCP_BYTES, option, sizeof(option)) || option[0] != htons(MSS_OPTION))
		return;
	if (ntohs(option[1]) > ntohs(most) && !skb_store_bytes(skb, s->at + TCP_BYTES + 2, &most, sizeof(most), 0))
		l4_csum_replace(skb, s->at + CHECKSUM_AT, option[1], most, sizeof(most));
}

/*
 * announce gives the relay a client's SYN.
 * The source MAC address carries the proxy's port or 0, and the client's port and MTU.
 */
__noinline int announce(struct __sk_buff *skb, __u32 epoch)
{
	struct check *x = this_check();
	struct admission how = {.epoch = epoch};
	__u32 place = RELAY_LINK;

	if (!x)
		return DROP;
	__be32 self = x->q.self;
	__u32 *published = map_lookup(&http_relay, &place), link = published ? *published : 0;
	struct endpoint *ep = map_lookup(&endpoints, &self);
	if (!link || !ep) {
		if (unlikely(tracing()))
			trace(NO_RELAY, self, EGRESS);
		return refuse(skb, self, DROP_POLICY);
	}
	struct ct *c = ct_admit(&x->leg, &x->s, &how, &x->q) ? NULL : client_leg(x, &x->k);
	if (!c)
		return refuse(skb, self, DROP_POLICY);
	relay_link(c) = link;
	relay_client(c) = ep->id;
	map_update(&http_clients, &self, &ep->id, BPF_ANY);
	clamp_mss(skb, &x->s, ep->mtu);
	__be16 rest[4] = {x->q.to_proxy ? x->k.dport : 0, x->k.sport, htons(ep->mtu), htons(ETH_P_ANNOUNCED)};
	if (skb_store_bytes(skb, ETH_ALEN, rest, sizeof(rest), 0))
		return DROP;
	ends(TO_RELAY, self, STACK);
	return to_relay(skb, link);
}

/* relay_sent returns the verdict on a client's segment, or NEXT if it takes the direct way. */
__noinline int relay_sent(struct __sk_buff *skb)
{
	struct check *x = this_check();
	struct attached a;

	if (!x)
		return DROP;
	struct ct *c = client_leg(x, &x->k);
	if (x->s.flags == TCP_SYN && !(c && c->state == CT_ESTABLISHED)) {
		if (point_read(x->q.self, &a) && layers(about(&x->q, &x->k, false, 0), EGRESS) > 0 && x->q.http)
			return is_bare_syn(&x->s) ? announce(skb, a.egress) : DROP;
		if (c)
			ct_delete(&x->leg, c);
		return NEXT;
	}
	if (!c)
		return NEXT;
	if (x->s.flags & TCP_RST)
		set_leg_state(x, c, CT_FIN_WAIT);
	else if (!leg_goes_on() && !reset(skb))
		return DROP;
	else if (c->state == CT_NEW)
		set_leg_state(x, c, CT_ESTABLISHED);
	ends(TO_RELAY, x->q.self, STACK);
	return to_relay(skb, relay_link(c));
}

/* relay_received is like relay_sent for a packet of a server, or an ICMP error about the server's leg. */
__noinline int relay_received(struct __sk_buff *skb)
{
	struct check *x = this_check();

	if (!x)
		return DROP;
	if (x->s.error && !quoted_key(skb, x->s.at, x->q.self, INGRESS, &x->k))
		return NEXT;
	struct ct *c = client_leg(x, &x->k);
	return c ? to_relay(skb, relay_link(c)) : NEXT;
}

/* is_of_relay reads a packet of the relay in one direction. It is true if this relay has that connection. */
__noinline int is_of_relay(struct __sk_buff *skb, __u32 dir)
{
	struct check *x = this_check();
	__be32 self = key_at(skb, ETH_HLEN + (dir == EGRESS ? SOURCE_AT : DESTINATION_AT));

	if (!x || begin_check(skb, x, self, dir == EGRESS ? EGRESS : INGRESS))
		return false;
	struct ct *c = client_leg(x, &x->k);
	return c && relay_link(c) == skb->ifindex && relay_client(c) == (__u32)id_of(self);
}

/* reset_relay resets the relay's socket, and makes the packet a RST for its peer. */
__noinline int reset_relay(struct __sk_buff *skb)
{
	struct check *x = this_check();

	if (!x || begin_check(skb, x, x->q.self, EGRESS) || x->k.proto != IPPROTO_TCP || x->s.flags & TCP_RST)
		return false;
	x->s.end += !!(x->s.flags & TCP_SYN);
	return reset(skb);
}

/* to_link puts a frame of the relay on the endpoint's link: as if the endpoint had sent it, or for the endpoint. */
__noinline int to_link(struct __sk_buff *skb, __be32 self, __u32 dir)
{
	struct endpoint *ep = map_lookup(&endpoints, &self);
	__u32 own_at = dir == EGRESS ? ETH_ALEN : 0;

	if (!ep || skb_store_bytes(skb, own_at, ep->pod_mac, ETH_ALEN, 0) ||
	    skb_store_bytes(skb, ETH_ALEN - own_at, ep->host_mac, ETH_ALEN, 0))
		return DROP;
	skb->mark = dir == EGRESS ? MARK_RELAYED : MARK_HELLO;
	return redirect(ep->ifindex, dir == EGRESS ? TO_INGRESS : 0);
}

/* from_relay runs on the host's end of the relay's link. It gives no packet to the host stack there. */
__noinline int from_relay(struct __sk_buff *skb)
{
	struct check *x = this_check();
	__u8 answer;

	if (!x || skb->protocol != ETHER_TYPE || skb_load_bytes(skb, ETH_ALEN - 1, &answer, 1))
		return DROP;
	bool to_server = is_of_relay(skb, EGRESS);
	if (!to_server && !is_of_relay(skb, INGRESS)) {
		reset_relay(skb);
		return DROP;
	}
	__be32 self = x->q.self;
	if (answer == RELAY_ADMITS)
		return to_relay(skb, skb->ifindex);
	if (answer == RELAY_REFUSES)
		return reset_relay(skb) && turn_into_reset(skb, true) ? to_link(skb, self, INGRESS) : DROP;
	if (to_server)
		return to_link(skb, self, EGRESS);
	struct ct *c = client_leg(x, &x->k);
	if (c && x->s.flags & (TCP_FIN | TCP_RST))
		set_leg_state(x, c, CT_FIN_WAIT);
	return x->s.flags & TCP_RST || leg_goes_on() || reset_relay(skb) ? to_link(skb, self, INGRESS) : DROP;
}

/* The relay's question about a request. It follows an Ethernet header with the type of the connection. */
struct request {
	struct name name; /* the owner is the client */
	struct address server;
	__be16 port; /* of the client */
	__u16 fault; /* an enum hello_result if the request has no name to judge, else 0 */
};

#define REQUEST_AT(field) (ETH_HLEN + __builtin_offsetof(struct request, field))

/* read_request fills the check. */
static __noinline bool read_request(struct __sk_buff *skb, struct check *x)
{
	struct flow_id *k = &x->k;
	struct address client;

	*k = (struct flow_id){.dport = htons(HTTP_PORT), .proto = IPPROTO_TCP, .hook = EGRESS};
	if (skb_load_bytes(skb, REQUEST_AT(name.owner), &client, sizeof(client)) ||
	    skb_load_bytes(skb, REQUEST_AT(server), &k->peer, sizeof(k->peer)) ||
	    skb_load_bytes(skb, REQUEST_AT(port), &k->sport, sizeof(k->sport)) ||
	    skb_load_bytes(skb, REQUEST_AT(name.length), &x->w.name[0].length, sizeof(__u32)) ||
	    skb_load_bytes(skb, REQUEST_AT(name.text), x->w.name[0].text, LONG_TEXT))
		return false;
	k->saddr = ipv6 ? key_of(&client) : client.w[3];
	k->daddr = ipv6 ? key_of(&k->peer) : k->peer.w[3];
	if (!ipv6)
		k->peer = (struct address){};
	x->q.self = k->saddr;
	struct point *p = lookup_replaced(&policy_points, &x->q.self);
	x->flags = p ? p->flags : 0;
	return true;
}

/* earlier_rule returns the rule of the groups for the request's hash number i, if it comes before first. */
__noinline int earlier_rule(struct __sk_buff *skb, __be32 self, __u32 i, __u32 key, int first)
{
	struct point *p = lookup_replaced(&policy_points, &self);
	__u64 hash;

	if (!p || skb_load_bytes(skb, REQUEST_AT(name.hash) + i * sizeof(hash), &hash, sizeof(hash)) || !hash)
		return first;
	int r = look_pattern(once(p->table[0][TIER_GROUPS]), pattern_key(hash, 0), key);
	return r >= 0 && r < first ? r : first;
}

/* judge_unpaired returns the result for a name that the endpoint has not resolved to the server. It finds its denial. */
static __noinline int judge_unpaired(struct __sk_buff *skb, struct check *x)
{
	int denial = NO_MATCH, listing = NO_MATCH;

	for (int i = 0; i < NAME_HASHES; i++) {
		denial = earlier_rule(skb, x->q.self, i, IPPROTO_TCP << 16 | HTTP_PORT, denial);
		listing = earlier_rule(skb, x->q.self, i, HTTP_KEY, listing);
	}
	if (is_denial(denial))
		x->q.rule = denial >> 2;
	return listing == NO_MATCH || is_denial(denial) ? HELLO_NOT_LISTED : HELLO_UNPAIRED;
}

/* name_legs gives both legs the state of a request, so that a change of the rules judges them by its name. */
static __noinline void name_legs(struct check *x, struct ct *c, __u8 state, __u64 name)
{
	if (c->hello == SPARED)
		return;
	c->hello = state;
	c->spare = name ?: c->spare;
	struct ct *server = ct_find(&x->k, ktime_get_coarse_ns());
	if (server && is_relayed(server->hello))
		set_state(x, server, state, name);
}

/* judge_request returns TAKEN if the relay may pass the request on. The relay sees DROP as an error of its send. */
__noinline int judge_request(struct __sk_buff *skb)
{
	struct check *x = this_check();
	__u16 fault;

	if (!x || !read_request(skb, x) || skb_load_bytes(skb, REQUEST_AT(fault), &fault, sizeof(fault)))
		return DROP;
	struct ct *c = client_leg(x, &x->k);
	if (!c)
		return DROP;
	/* Since the SYN, a rule without a check may have opened the server. */
	int of_server = layers(about(&x->q, &x->k, false, c->spare), EGRESS);
	if (of_server > 0 && of_server != AUDITED && !x->q.tls) {
		name_legs(x, c, SPARED, 0);
		return TAKEN;
	}
	int result = fault ?: judge_name(x, c->spare);
	if (fault) {
		ask_about(x);
	} else if (result == HELLO_UNPAIRED) {
		result = judge_unpaired(skb, x);
	} else if (result == HELLO_PASSES) {
		if ((x->q.name ^ c->spare) > PRIVATE)
			record_hello(result | OF_REQUEST, 0);
		name_legs(x, c, RELAYED_NAMED, x->q.name);
		return TAKEN;
	}
	bool spared = x->verdict == AUDITED || (spares_unknown_names(x) && x->verdict == -GROUP_DROP && x->q.rule == NO_RULE);
	if (spared) {
		x->verdict = AUDITED;
		name_legs(x, c, SPARED, 0);
	}
	record_hello(result | OF_REQUEST, 0);
	return spared ? TAKEN : DROP;
}

#endif
