/* SPDX-License-Identifier: MIT */
/* See message.h. This file must never read beyond a batch. */
#include "cluster/copies/message.h"

#include <string.h>
#include <sys/param.h>

#define HEAD_BYTES 4u
#define AGE_BYTES  5u
#define AGE_US_MAX ((1LL << 8 * AGE_BYTES) - 1)
/* The addresses and ports of a key, which are big-endian already. */
#define KEY_BYTES offsetof(struct lb_passing_key, protocol)

/* The length of each type's body, without the bytes of a store. */
static const uint8_t body_bytes[LB_SAY_TYPES] = {
	[LB_SAY_SOURCE] = 16,  [LB_SAY_NODE] = 17,  [LB_SAY_COPY] = 75,   [LB_SAY_END] = 13,
	[LB_SAY_WITHDRAW] = 8, [LB_SAY_TAKEN] = 16, [LB_SAY_REFUSED] = 8,
};

static void message_put_bytes(uint8_t **at, const void *bytes, size_t len)
{
	memcpy(*at, bytes, len);
	*at += len;
}

static void message_take_bytes(const uint8_t **at, void *ret, size_t len)
{
	memcpy(ret, *at, len);
	*at += len;
}

static bool message_has_id(unsigned int type)
{
	return type >= LB_SAY_COPY && type <= LB_SAY_REFUSED;
}

static bool message_has_stamp(unsigned int type)
{
	return type == LB_SAY_COPY || type == LB_SAY_TAKEN;
}

/* --- out -------------------------------------------------------------------------------------- */

static void message_put_age(uint8_t **at, int64_t then_ns, int64_t now_ns)
{
	int64_t age_us = now_ns / 1000 - then_ns / 1000;

	lb_copy_put_number(at, (uint64_t)MIN(MAX(age_us, 0), AGE_US_MAX), AGE_BYTES);
}

static void message_put_copy(uint8_t **at, const struct lb_copy *copy, int64_t now_ns)
{
	lb_copy_put_number(at, copy->kind, 1);
	message_put_age(at, copy->taken_ns, now_ns);
	message_put_bytes(at, &copy->key, KEY_BYTES);
	lb_copy_put_number(at, copy->key.protocol, 1);
	message_put_bytes(at, copy->source, sizeof(copy->source));
	message_put_bytes(at, copy->bytes, copy->len);
}

bool lb_copy_message_write(struct lb_copy_writer *w, const struct lb_copy_message *m)
{
	size_t len = body_bytes[m->type] + (m->type == LB_SAY_COPY ? m->copy->len : 0u);
	uint8_t *at = w->bytes + w->len;

	if (HEAD_BYTES + len > sizeof(w->bytes) - w->len)
		return false;
	lb_copy_put_number(&at, m->type, 1);
	lb_copy_put_number(&at, m->flags, 1);
	lb_copy_put_number(&at, len, 2);
	if (message_has_id(m->type))
		lb_copy_put_number(&at, m->id, 8);
	if (message_has_stamp(m->type))
		lb_copy_put_number(&at, m->stamp, 8);
	if (m->type == LB_SAY_COPY)
		message_put_copy(&at, m->copy, w->now_ns);
	if (m->type == LB_SAY_END)
		message_put_age(&at, m->ended_ns, w->now_ns);
	if (m->type == LB_SAY_SOURCE)
		message_put_bytes(&at, m->source, sizeof(m->source));
	if (m->type == LB_SAY_NODE) {
		lb_copy_put_number(&at, m->session, 8);
		lb_copy_put_number(&at, m->heir, 8);
		lb_copy_put_number(&at, m->adopted, 1);
	}
	w->len += HEAD_BYTES + len;
	return true;
}

/* --- in --------------------------------------------------------------------------------------- */

static bool message_is_known(unsigned int type)
{
	return type && type < LB_SAY_TYPES;
}

static bool message_is_valid(unsigned int type, const uint8_t *body, size_t len)
{
	if (!message_is_known(type))
		return true;
	if (len < body_bytes[type] ||
	    (type == LB_SAY_COPY && len - body_bytes[type] > LB_COPY_BYTES_MAX))
		return false;
	return !message_has_id(type) || lb_copy_take_number(&body, 8);
}

bool lb_copy_reader_open(struct lb_copy_reader *r, const uint8_t *bytes, size_t len,
			 int64_t made_ns)
{
	r->made_ns = made_ns;
	r->at = r->end = bytes + len;
	for (const uint8_t *at = bytes; at < r->end;) {
		unsigned int type = *at;
		size_t body;

		if ((size_t)(r->end - at) < HEAD_BYTES)
			return false;
		at += 2;
		body = lb_copy_take_number(&at, 2);
		if (body > (size_t)(r->end - at) || !message_is_valid(type, at, body))
			return false;
		at += body;
	}
	r->at = bytes;
	return true;
}

static int64_t message_take_age(const struct lb_copy_reader *r, const uint8_t **at)
{
	return r->made_ns - (int64_t)lb_copy_take_number(at, AGE_BYTES) * 1000;
}

/* Reads the rest of a message, which ends at r->at. */
static void message_take_copy(struct lb_copy_reader *r, const uint8_t *at, uint64_t id)
{
	struct lb_copy *copy = &r->copy;

	copy->id = id;
	copy->kind = (enum lb_copy_kind)lb_copy_take_number(&at, 1);
	copy->taken_ns = message_take_age(r, &at);
	message_take_bytes(&at, &copy->key, KEY_BYTES);
	copy->key.protocol = (uint32_t)lb_copy_take_number(&at, 1);
	message_take_bytes(&at, copy->source, sizeof(copy->source));
	copy->len = (uint16_t)(r->at - at);
	message_take_bytes(&at, copy->bytes, copy->len);
}

bool lb_copy_message_read(struct lb_copy_reader *r, struct lb_copy_message *ret)
{
	const uint8_t *at;
	unsigned int type;
	size_t len;

	do {
		if (r->at == r->end)
			return false;
		at = r->at;
		type = *at++;
		*ret = (struct lb_copy_message){.flags = *at++};
		len = lb_copy_take_number(&at, 2);
		r->at = at + len;
	} while (!message_is_known(type));
	ret->type = (enum lb_copy_message_type)type;
	if (message_has_id(type))
		ret->id = lb_copy_take_number(&at, 8);
	if (message_has_stamp(type))
		ret->stamp = lb_copy_take_number(&at, 8);
	if (type == LB_SAY_COPY) {
		message_take_copy(r, at, ret->id);
		ret->copy = &r->copy;
	}
	if (type == LB_SAY_END)
		ret->ended_ns = message_take_age(r, &at);
	if (type == LB_SAY_SOURCE)
		message_take_bytes(&at, ret->source, sizeof(ret->source));
	if (type == LB_SAY_NODE) {
		ret->session = lb_copy_take_number(&at, 8);
		ret->heir = lb_copy_take_number(&at, 8);
		ret->adopted = (uint8_t)lb_copy_take_number(&at, 1);
	}
	return true;
}
