/* SPDX-License-Identifier: MIT */
/*
 * See copy_format.h. One walk over the members writes or reads them, so both directions cannot
 * differ. Numbers are big-endian. Later versions add members at the end, and earlier ones ignore
 * these and unknown flags. The copy's key and source have the addresses that are not listed here.
 * This file must never trust what it reads.
 */
#include "tcp/table/copy_format.h"

#include <errno.h>
#include <string.h>

#include <lb/proxy_header.h>

#include "base/bytes.h"
#include "base/cleanup.h"

#define FORMAT_VERSION 1u
#define WSCALE_MAX     14u
#define STREAM_MAX     (1ull << 62)
#define AGE_MAX_US     (1ull << 52) /* 142 years */
/* The most bytes of a failed try: family, address, port, failure and error. */
#define FAILED_BYTES 22u

/* The flags of each leg that a copy has. Their position here is their bit in the copy. */
static const uint32_t leg_flags[2][8] = {
	{LB_GRAFT_FIN, LB_GRAFT_FIN_ACKED, LB_GRAFT_BEGAN_AS_NAT},
	{LB_GRAFT_FIN, LB_GRAFT_FIN_ACKED, LB_GRAFT_GUARDED, LB_GRAFT_HEADER_V1, LB_GRAFT_HEADER_V2,
	 LB_GRAFT_HEADER_PENDING, LB_GRAFT_HEADER_RESET},
};

enum {
	HAS_TIMESTAMPS = 1 << 0,
	IS_ANSWERED = 1 << 1,
	CLIENT_SENT_LAST = 1 << 2,
	MAY_HIDE_FIN = 1 << 3 /* and the next bit for leg 1 */,
};

struct walk {
	struct lb_reader in; /* without bytes: the walk writes */
	struct lb_writer out;
};

static void format_bytes(struct walk *w, void *bytes, size_t n)
{
	if (w->in.at)
		lb_read_bytes(&w->in, bytes, n);
	else if (!w->in.bad)
		lb_write_bytes(&w->out, bytes, n);
}

/* Writes <value> as <n> bytes and returns it, or returns the value that it reads. */
static uint64_t format_number(struct walk *w, uint64_t value, size_t n)
{
	uint8_t bytes[8];

	lb_be_put(bytes, value, n);
	format_bytes(w, bytes, n);
	return lb_be_get(bytes, n);
}

#define FORMAT(w, member) ((member) = (__typeof__(member))format_number(w, member, sizeof(member)))

/* --- the members ------------------------------------------------------------------------------ */

static void format_leg(struct walk *w, struct lb_tcp_copy *c, unsigned int i)
{
	struct lb_graft_leg *leg = &c->g.leg[i];
	uint8_t flags = 0;

	for (unsigned int bit = 0; bit < LB_ARRAY_SIZE(leg_flags[i]); bit++)
		flags |= (uint8_t)(!!(leg->flags & leg_flags[i][bit]) << bit);
	FORMAT(w, flags);
	for (unsigned int bit = 0; bit < LB_ARRAY_SIZE(leg_flags[i]); bit++)
		leg->flags |= flags >> bit & 1 ? leg_flags[i][bit] : 0;
	FORMAT(w, leg->seq_shift);
	FORMAT(w, leg->ts_shift);
	FORMAT(w, leg->ts_clock);
	FORMAT(w, leg->wscale_in);
	FORMAT(w, leg->wscale_out);
	leg->mtu = format_number(w, leg->mtu, 2) & LB_GRAFT_MTU_MAX;
	FORMAT(w, leg->seq_end);
	FORMAT(w, leg->ack_max);
	FORMAT(w, leg->bytes);
	FORMAT(w, c->idle_ms[i]);
}

static void format_header(struct walk *w, struct lb_tcp_copy *c)
{
	struct lb_graft_cookie *cookie = LB_GRAFT_COOKIE(&c->g.leg[LB_LEG_CLIENT]);
	uint32_t flags = c->g.leg[LB_LEG_BACKEND].flags;
	struct lb_nat_header *h = &c->header;

	if (flags & LB_GRAFT_GUARDED) {
		FORMAT(w, cookie->distance);
		FORMAT(w, cookie->ahead);
	}
	if (!(flags & LB_GRAFT_HEADER_ANY) ||
	    (flags & (LB_GRAFT_GUARDED | LB_GRAFT_HEADER_PENDING)) == LB_GRAFT_GUARDED)
		return;
	FORMAT(w, c->isn);
	format_bytes(w, h->timestamps, sizeof(h->timestamps));
	format_bytes(w, &h->window, sizeof(h->window));
	FORMAT(w, h->has_timestamps);
	FORMAT(w, h->len);
	FORMAT(w, h->sends);
	FORMAT(w, h->narrow);
	FORMAT(w, h->backend_first);
	w->in.bad |= !h->len || h->len > LB_PROXY_TEXT_MAX;
}

static void format_record(struct walk *w, struct lb_tcp_copy *c)
{
	struct lb_graft_leg *client = &c->g.leg[LB_LEG_CLIENT];
	uint8_t why = client->flags >> LB_GRAFT_WHY_SHIFT & LB_GRAFT_WHY_MAX;
	uint8_t sni = (uint8_t)strlen(c->sni);

	FORMAT(w, c->g.rule_hash);
	FORMAT(w, c->age_us);
	FORMAT(w, c->g.connect_us);
	FORMAT(w, c->g.leg[LB_LEG_BACKEND].start.connected_us);
	if (c->answered)
		FORMAT(w, c->answer_us);
	FORMAT(w, c->g.tries);
	client->flags |= (uint32_t)FORMAT(w, why) << LB_GRAFT_WHY_SHIFT;
	if (FORMAT(w, client->start.named_version)) {
		w->in.bad |= client->start.named_version != 4 && client->start.named_version != 6;
		format_bytes(w, c->g.client, client->start.named_version == 6 ? 16 : 4);
		format_bytes(w, &client->start.named_port, sizeof(lb_port));
	}
	FORMAT(w, sni);
	format_bytes(w, c->sni, sni);
	w->in.bad |= strlen(c->sni) != sni;
}

static void format_failed_try(struct walk *w, struct lb_failed_try *t)
{
	uint8_t version = t->addr.sa.sa_family == AF_INET6 ? 6 : 4;
	uint8_t failure = (uint8_t)t->failure;
	uint16_t port = lb_addr_port(&t->addr);

	t->addr.sa.sa_family = FORMAT(w, version) == 6 ? AF_INET6 : AF_INET;
	w->in.bad |= version != 4 && version != 6;
	if (version == 6)
		format_bytes(w, &t->addr.in6.sin6_addr, sizeof(t->addr.in6.sin6_addr));
	else
		format_bytes(w, &t->addr.in4.sin_addr, sizeof(t->addr.in4.sin_addr));
	lb_addr_set_port(&t->addr, FORMAT(w, port));
	t->failure = FORMAT(w, failure) < LB_TRY_FAILURES_MAX_ ? failure : LB_TRY_OTHER;
	t->error = (int)format_number(w, (uint64_t)t->error, 2);
}

static void format_failed(struct walk *w, struct lb_failed_tries *failed)
{
	FORMAT(w, failed->more);
	failed->count = (uint32_t)format_number(w, failed->count, 1);
	w->in.bad |= failed->count > LB_FAILED_TRIES_MAX;
	for (uint32_t i = 0; i < failed->count && !w->in.bad; i++)
		format_failed_try(w, &failed->all[i]);
}

/* All but the failed tries. The family of both legs is set. */
static void format_flow(struct walk *w, struct lb_tcp_copy *c)
{
	struct lb_graft_leg *out = &c->g.leg[LB_LEG_CLIENT];
	uint8_t flags = (out->fixed & LB_GRAFT_TIMESTAMPS ? HAS_TIMESTAMPS : 0) |
			(c->answered ? IS_ANSWERED : 0) |
			(c->client_sent_last ? CLIENT_SENT_LAST : 0) |
			(c->may_hide_fin[0] | c->may_hide_fin[1] << 1) * MAY_HIDE_FIN;

	w->in.bad |= format_number(w, FORMAT_VERSION, 1) != FORMAT_VERSION;
	FORMAT(w, flags);
	c->answered = flags & IS_ANSWERED;
	c->client_sent_last = flags & CLIENT_SENT_LAST;
	format_bytes(w, out->daddr, out->fixed & LB_GRAFT_IPV6 ? 16 : 4);
	format_bytes(w, &out->dport, sizeof(out->dport));
	format_bytes(w, &out->sport, sizeof(out->sport));
	for (unsigned int i = 0; i < 2; i++) {
		if (flags & HAS_TIMESTAMPS)
			c->g.leg[i].fixed |= LB_GRAFT_TIMESTAMPS;
		c->may_hide_fin[i] = flags & MAY_HIDE_FIN << i;
		format_leg(w, c, i);
	}
	format_header(w, c);
	format_record(w, c);
}

/* --- writing ---------------------------------------------------------------------------------- */

static void format_map(lb_mapped_ip ret, const struct lb_graft *g, const lb_ip addr)
{
	if (g->leg[0].fixed & LB_GRAFT_IPV6)
		memcpy(ret, addr, sizeof(lb_mapped_ip));
	else
		lb_ip_map(ret, addr[0]);
}

void lb_tcp_copy_key(const struct lb_graft *g, struct lb_passing_key *key, lb_mapped_ip source)
{
	const struct lb_graft_leg *back = &g->leg[LB_LEG_BACKEND];

	format_map(key->client, g, back->daddr);
	format_map(key->own, g, back->saddr);
	key->client_port = back->dport;
	key->own_port = back->sport;
	key->protocol = IPPROTO_TCP;
	format_map(source, g, g->leg[LB_LEG_CLIENT].saddr);
}

/* Keeps the failed tries that fit into <room> bytes, and that have an IP address. */
static void format_fit_failed(struct lb_failed_tries *failed, size_t room)
{
	uint32_t kept = 0;

	room -= sizeof(failed->more) + 1;
	for (uint32_t i = 0; i < failed->count; i++) {
		if (lb_addr_len(&failed->all[i].addr) && (kept + 1) * FAILED_BYTES <= room)
			failed->all[kept++] = failed->all[i];
		else
			failed->more++;
	}
	failed->count = kept;
}

void lb_tcp_copy_encode(const struct lb_tcp_copy *c, struct lb_copy *ret)
{
	struct walk w = {.out = {ret->bytes, sizeof(ret->bytes)}};
	struct lb_tcp_copy walked = *c;

	ret->kind = LB_COPY_TCP;
	lb_tcp_copy_key(&c->g, &ret->key, ret->source);
	format_flow(&w, &walked);
	format_fit_failed(&walked.failed, w.out.size - w.out.len);
	format_failed(&w, &walked.failed);
	ret->len = (uint16_t)w.out.len;
}

/* --- reading ---------------------------------------------------------------------------------- */

/* False: <addr> is of the other family. */
static bool format_unmap(lb_ip ret, bool ipv6, const lb_mapped_ip addr)
{
	memcpy(ret, ipv6 ? addr : &addr[3], ipv6 ? 16 : 4);
	return lb_ip_is_mapped(addr) != ipv6;
}

static bool format_read_key(const struct lb_copy *copy, struct lb_graft *g)
{
	struct lb_graft_leg *back = &g->leg[LB_LEG_BACKEND];
	bool ipv6 = !lb_ip_is_mapped(copy->key.client);

	g->leg[0].fixed = g->leg[1].fixed = ipv6 ? LB_GRAFT_IPV6 : 0;
	back->dport = copy->key.client_port;
	back->sport = copy->key.own_port;
	return copy->key.protocol == IPPROTO_TCP &&
	       format_unmap(back->daddr, ipv6, copy->key.client) &&
	       format_unmap(back->saddr, ipv6, copy->key.own) &&
	       format_unmap(g->leg[LB_LEG_CLIENT].saddr, ipv6, copy->source);
}

static bool format_is_address(const lb_ip addr)
{
	return (addr[0] | addr[1] | addr[2] | addr[3]) && !lb_ip_is_mapped(addr);
}

static bool format_is_leg(const struct lb_graft_leg *leg)
{
	return format_is_address(leg->saddr) && format_is_address(leg->daddr) && leg->sport &&
	       leg->dport && leg->wscale_in <= WSCALE_MAX && leg->wscale_out <= WSCALE_MAX &&
	       leg->bytes < STREAM_MAX &&
	       (leg->flags & (LB_GRAFT_FIN | LB_GRAFT_FIN_ACKED)) != LB_GRAFT_FIN_ACKED;
}

static bool format_is_flow(const struct lb_tcp_copy *c)
{
	uint32_t header = c->g.leg[LB_LEG_BACKEND].flags & LB_GRAFT_HEADER_ANY;

	return format_is_leg(&c->g.leg[0]) && format_is_leg(&c->g.leg[1]) &&
	       header != LB_GRAFT_HEADER_ANY &&
	       (header || !(c->g.leg[LB_LEG_BACKEND].flags & LB_GRAFT_HEADER_PENDING)) &&
	       c->age_us < AGE_MAX_US && c->answer_us < AGE_MAX_US;
}

int lb_tcp_copy_decode(const struct lb_copy *copy, struct lb_tcp_copy *ret)
{
	struct walk w = {.in = {copy->bytes, copy->len}};
	struct lb_tcp_copy c = {};

	if (copy->kind != LB_COPY_TCP || !copy->id || copy->len > sizeof(copy->bytes) ||
	    !format_read_key(copy, &c.g))
		return -EPROTO;
	format_flow(&w, &c);
	format_failed(&w, &c.failed);
	if (w.in.bad || !format_is_flow(&c))
		return -EPROTO;
	for (unsigned int i = 0; i < 2; i++) {
		struct lb_graft_leg *leg = &c.g.leg[i];

		leg->ack_shift = -c.g.leg[i ^ 1].seq_shift;
		leg->fin_end = leg->flags & LB_GRAFT_FIN ? leg->seq_end + 1 : 0;
	}
	*ret = c;
	return 0;
}
