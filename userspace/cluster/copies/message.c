/* SPDX-License-Identifier: MIT */
/* See message.h. This file must never read beyond a batch. */
#include "cluster/copies/message.h"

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

static bool message_has_id(unsigned int type)
{
	return type >= LB_SAY_COPY && type <= LB_SAY_REFUSED;
}

static bool message_has_stamp(unsigned int type)
{
	return type == LB_SAY_COPY || type == LB_SAY_TAKEN;
}

/* --- out -------------------------------------------------------------------------------------- */

static void message_put_age(struct lb_writer *out, int64_t then_ns, int64_t now_ns)
{
	int64_t age_us = now_ns / 1000 - then_ns / 1000;

	lb_write_number(out, (uint64_t)MIN(MAX(age_us, 0), AGE_US_MAX), AGE_BYTES);
}

static void message_put_copy(struct lb_writer *out, const struct lb_copy *copy, int64_t now_ns)
{
	lb_write_number(out, copy->kind, 1);
	message_put_age(out, copy->taken_ns, now_ns);
	lb_write_bytes(out, &copy->key, KEY_BYTES);
	lb_write_number(out, copy->key.protocol, 1);
	lb_write_bytes(out, copy->source, sizeof(copy->source));
	lb_write_bytes(out, copy->bytes, copy->len);
}

bool lb_copy_message_write(struct lb_copy_writer *w, const struct lb_copy_message *m)
{
	size_t len = body_bytes[m->type] + (m->type == LB_SAY_COPY ? m->copy->len : 0u);
	struct lb_writer out = {w->bytes, sizeof(w->bytes), w->len};

	if (!lb_writer_fits(&out, HEAD_BYTES + len))
		return false;
	lb_write_number(&out, m->type, 1);
	lb_write_number(&out, m->flags, 1);
	lb_write_number(&out, len, 2);
	if (message_has_id(m->type))
		lb_write_number(&out, m->id, 8);
	if (message_has_stamp(m->type))
		lb_write_number(&out, m->stamp, 8);
	if (m->type == LB_SAY_COPY)
		message_put_copy(&out, m->copy, w->now_ns);
	if (m->type == LB_SAY_END)
		message_put_age(&out, m->ended_ns, w->now_ns);
	if (m->type == LB_SAY_SOURCE)
		lb_write_bytes(&out, m->source, sizeof(m->source));
	if (m->type == LB_SAY_NODE) {
		lb_write_number(&out, m->session, 8);
		lb_write_number(&out, m->heir, 8);
		lb_write_number(&out, m->adopted, 1);
	}
	w->len = out.len;
	return true;
}

/* --- in --------------------------------------------------------------------------------------- */

static bool message_is_known(unsigned int type)
{
	return type && type < LB_SAY_TYPES;
}

static bool message_is_valid(unsigned int type, struct lb_reader body)
{
	if (!message_is_known(type))
		return true;
	if (body.left < body_bytes[type] ||
	    (type == LB_SAY_COPY && body.left - body_bytes[type] > LB_COPY_BYTES_MAX))
		return false;
	return !message_has_id(type) || lb_read_number(&body, 8);
}

bool lb_copy_reader_open(struct lb_copy_reader *r, const uint8_t *bytes, size_t len,
			 int64_t made_ns)
{
	struct lb_reader all = {bytes, len};

	while (lb_reader_has_more(&all)) {
		unsigned int type = (unsigned int)lb_read_number(&all, 1);

		(void)lb_read_number(&all, 1); /* any flags are valid */
		if (!message_is_valid(type, lb_read_vector(&all, 2)))
			all.bad = true;
	}
	r->made_ns = made_ns;
	r->rest = (struct lb_reader){bytes, len, all.bad};
	return !all.bad;
}

static int64_t message_take_age(const struct lb_copy_reader *r, struct lb_reader *body)
{
	return r->made_ns - (int64_t)lb_read_number(body, AGE_BYTES) * 1000;
}

/* Reads the rest of a message. */
static void message_take_copy(struct lb_copy_reader *r, struct lb_reader body, uint64_t id)
{
	struct lb_copy *copy = &r->copy;

	copy->id = id;
	copy->kind = (enum lb_copy_kind)lb_read_number(&body, 1);
	copy->taken_ns = message_take_age(r, &body);
	lb_read_bytes(&body, &copy->key, KEY_BYTES);
	copy->key.protocol = (uint32_t)lb_read_number(&body, 1);
	lb_read_bytes(&body, copy->source, sizeof(copy->source));
	copy->len = (uint16_t)body.left;
	lb_read_bytes(&body, copy->bytes, copy->len);
}

bool lb_copy_message_read(struct lb_copy_reader *r, struct lb_copy_message *ret)
{
	struct lb_reader body;
	unsigned int type;

	do {
		if (!lb_reader_has_more(&r->rest))
			return false;
		type = (unsigned int)lb_read_number(&r->rest, 1);
		*ret = (struct lb_copy_message){.flags = (uint8_t)lb_read_number(&r->rest, 1)};
		body = lb_read_vector(&r->rest, 2);
	} while (!message_is_known(type));
	ret->type = (enum lb_copy_message_type)type;
	if (message_has_id(type))
		ret->id = lb_read_number(&body, 8);
	if (message_has_stamp(type))
		ret->stamp = lb_read_number(&body, 8);
	if (type == LB_SAY_COPY) {
		message_take_copy(r, body, ret->id);
		ret->copy = &r->copy;
	}
	if (type == LB_SAY_END)
		ret->ended_ns = message_take_age(r, &body);
	if (type == LB_SAY_SOURCE)
		lb_read_bytes(&body, ret->source, sizeof(ret->source));
	if (type == LB_SAY_NODE) {
		ret->session = lb_read_number(&body, 8);
		ret->heir = lb_read_number(&body, 8);
		ret->adopted = (uint8_t)lb_read_number(&body, 1);
	}
	return true;
}
