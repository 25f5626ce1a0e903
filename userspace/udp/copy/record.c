/* SPDX-License-Identifier: MIT */
/* See record.h. This file must never read beyond a copy. */
#include "udp/copy/record.h"

#include <errno.h>
#include <netinet/in.h>
#include <string.h>
#include <sys/param.h>

#include <lb/flow.h>

#include "base/bytes.h"

#define FORMAT 1u

#define FLAG_ANSWERED 0x01u
#define FLAG_PREPARED 0x02u
#define FLAG_HELPED   0x04u

#define NUMBER_BITS 7u
#define NUMBER_MORE 0x80u

struct lb_passing_key lb_udp_record_key(const struct lb_udp_key *client)
{
	struct lb_passing_key key = {.client_port = client->peer_port,
				     .own_port = client->own_port,
				     .protocol = IPPROTO_UDP};

	memcpy(key.client, client->peer, sizeof(key.client));
	memcpy(key.own, client->own, sizeof(key.own));
	return key;
}

struct lb_udp_key lb_udp_record_client(const struct lb_passing_key *key)
{
	struct lb_udp_key client = {.peer_port = key->client_port, .own_port = key->own_port};

	memcpy(client.peer, key->client, sizeof(client.peer));
	memcpy(client.own, key->own, sizeof(client.own));
	return client;
}

uint64_t lb_udp_record_id(const struct lb_udp_key *client, uint32_t stamp)
{
	const struct lb_passing_key key = lb_udp_record_key(client);

	return lb_passing_hash(&key, stamp) ?: 1;
}

/* The first word of the backend's address that a copy has. */
static unsigned int record_first_word(const lb_mapped_ip source)
{
	return lb_ip_is_mapped(source) ? 3 : 0;
}

/* --- writing ---------------------------------------------------------------------------------- */

static void record_put_number(struct lb_writer *w, uint64_t value, uint64_t max)
{
	unsigned int shift = 0;

	value = MIN(value, max);
	while (value >> shift >= NUMBER_MORE)
		shift += NUMBER_BITS;
	for (; shift; shift -= NUMBER_BITS)
		lb_write_number(w, (uint8_t)(value >> shift) | NUMBER_MORE, 1);
	lb_write_number(w, value % NUMBER_MORE, 1);
}

static void record_put_traffic(struct lb_writer *w, struct lb_udp_traffic t)
{
	record_put_number(w, t.bytes, LB_UDP_RECORD_COUNT_MAX);
	record_put_number(w, t.datagrams, LB_UDP_RECORD_COUNT_MAX);
}

void lb_udp_record_write(const struct lb_udp_record *r, struct lb_copy *ret)
{
	const struct lb_udp_key *backend = &r->key[LB_LEG_BACKEND];
	struct lb_writer w = {ret->bytes, sizeof(ret->bytes)};

	ret->id = lb_udp_record_id(&r->key[LB_LEG_CLIENT], r->stamp);
	ret->kind = LB_COPY_UDP;
	ret->key = lb_udp_record_key(&r->key[LB_LEG_CLIENT]);
	memcpy(ret->source, backend->own, sizeof(ret->source));
	lb_write_number(&w, FORMAT, 1);
	lb_write_number(&w,
			r->is_answered * FLAG_ANSWERED | r->was_prepared * FLAG_PREPARED |
				r->is_helped * FLAG_HELPED,
			1);
	lb_write_number(&w, r->stamp, 4);
	lb_write_number(&w, r->writer, 4);
	lb_write_number(&w, r->rule, 4);
	lb_write_number(&w, r->backend_hash, 4);
	lb_write_number(&w, ntohs(backend->own_port), 2);
	lb_write_number(&w, ntohs(backend->peer_port), 2);
	for (unsigned int i = record_first_word(backend->own); i < 4; i++)
		lb_write_number(&w, ntohl(backend->peer[i]), 4);
	record_put_number(&w, r->age_us, LB_UDP_RECORD_US_MAX);
	record_put_number(&w, r->first_answer_us, LB_UDP_RECORD_US_MAX);
	for (unsigned int d = 0; d < 2; d++) {
		record_put_number(&w, r->leg[d].silent_us, LB_UDP_RECORD_US_MAX);
		record_put_traffic(&w, r->leg[d].all);
		record_put_traffic(&w, r->leg[d].known);
	}
	ret->len = (uint16_t)w.len;
}

/* --- reading ---------------------------------------------------------------------------------- */

static uint64_t record_take_number(struct lb_reader *in, uint64_t max)
{
	uint64_t value = 0;
	uint32_t byte;

	do {
		in->bad |= value > max >> NUMBER_BITS;
		byte = (uint32_t)lb_read_number(in, 1);
		value = value << NUMBER_BITS | byte % NUMBER_MORE;
	} while (byte & NUMBER_MORE);
	in->bad |= value > max;
	return value;
}

static void record_take_traffic(struct lb_reader *in, struct lb_udp_traffic *ret)
{
	ret->bytes = record_take_number(in, LB_UDP_RECORD_COUNT_MAX);
	ret->datagrams = record_take_number(in, LB_UDP_RECORD_COUNT_MAX);
}

static void record_take_backend(struct lb_reader *in, const lb_mapped_ip source,
				struct lb_udp_key *ret)
{
	memcpy(ret->own, source, sizeof(ret->own));
	ret->own_port = htons((uint16_t)lb_read_number(in, 2));
	ret->peer_port = htons((uint16_t)lb_read_number(in, 2));
	lb_ip_map(ret->peer, 0);
	for (unsigned int i = record_first_word(source); i < 4; i++)
		ret->peer[i] = htonl((uint32_t)lb_read_number(in, 4));
}

static bool record_is_any(const lb_mapped_ip addr)
{
	return !addr[3] && (lb_ip_is_mapped(addr) || !(addr[0] | addr[1] | addr[2]));
}

static bool record_key_is_sound(const struct lb_udp_key *key)
{
	return key->own_port && !record_is_any(key->peer) && !record_is_any(key->own) &&
	       lb_ip_is_mapped(key->peer) == lb_ip_is_mapped(key->own);
}

static bool record_is_sound(const struct lb_udp_record *r)
{
	for (unsigned int d = 0; d < 2; d++) {
		const struct lb_udp_record_leg *leg = &r->leg[d];

		if (!record_key_is_sound(&r->key[d]) || leg->silent_us > r->age_us ||
		    leg->known.bytes > leg->all.bytes || leg->known.datagrams > leg->all.datagrams)
			return false;
	}
	return r->stamp && r->key[LB_LEG_BACKEND].peer_port && r->first_answer_us <= r->age_us;
}

int lb_udp_record_read(const struct lb_copy *copy, struct lb_udp_record *ret)
{
	struct lb_reader in = {copy->bytes, MIN(copy->len, LB_COPY_BYTES_MAX)};
	struct lb_udp_record r = {.key[LB_LEG_CLIENT] = lb_udp_record_client(&copy->key)};
	uint32_t flags;

	if (copy->kind != LB_COPY_UDP || copy->key.protocol != IPPROTO_UDP ||
	    lb_read_number(&in, 1) != FORMAT)
		return -EPROTO;
	flags = (uint32_t)lb_read_number(&in, 1);
	r.is_answered = flags & FLAG_ANSWERED;
	r.was_prepared = flags & FLAG_PREPARED;
	r.is_helped = flags & FLAG_HELPED;
	r.stamp = (uint32_t)lb_read_number(&in, 4);
	r.writer = (uint32_t)lb_read_number(&in, 4);
	r.rule = (uint32_t)lb_read_number(&in, 4);
	r.backend_hash = (uint32_t)lb_read_number(&in, 4);
	record_take_backend(&in, copy->source, &r.key[LB_LEG_BACKEND]);
	r.age_us = record_take_number(&in, LB_UDP_RECORD_US_MAX);
	r.first_answer_us = record_take_number(&in, LB_UDP_RECORD_US_MAX);
	for (unsigned int d = 0; d < 2; d++) {
		r.leg[d].silent_us = record_take_number(&in, LB_UDP_RECORD_US_MAX);
		record_take_traffic(&in, &r.leg[d].all);
		record_take_traffic(&in, &r.leg[d].known);
	}
	if (in.bad || !record_is_sound(&r) ||
	    copy->id != lb_udp_record_id(&r.key[LB_LEG_CLIENT], r.stamp))
		return -EPROTO;
	*ret = r;
	return 0;
}
