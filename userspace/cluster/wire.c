/* SPDX-License-Identifier: MIT */
/*
 * See wire.h. This file must never read beyond the datagram, nor accept two different texts as the
 * name of the same node.
 */
#include "cluster/wire.h"

#include <errno.h>
#include <string.h>

#include "base/bytes.h"
#include "base/hash.h"

#define HEAD_BYTES    30u
#define SECTION_BYTES 3u
#define NAME_SIGNS    "._-"

/*
 * The first byte of an update: the state, flags, the number of accusers, and a bit that must be 0.
 */
#define FLAG_STATE     0x03u
#define FLAG_IDENTITY  0x04u
#define FLAG_IPV6      0x08u
#define ACCUSERS_SHIFT 4
#define FLAG_UNUSED    0x80u

static void wire_take_addr(struct lb_reader *r, bool ipv6, struct lb_addr *ret)
{
	*ret = (struct lb_addr){.sa.sa_family = ipv6 ? AF_INET6 : AF_INET};
	if (ipv6)
		lb_read_bytes(r, &ret->in6.sin6_addr, 16);
	else
		lb_read_bytes(r, &ret->in4.sin_addr, 4);
	lb_addr_set_port(ret, (uint16_t)lb_read_number(r, 2));
	if (!lb_addr_port(ret))
		r->bad = true;
}

static void wire_put_addr(struct lb_writer *w, const struct lb_addr *a)
{
	if (a->sa.sa_family == AF_INET6)
		lb_write_bytes(w, &a->in6.sin6_addr, 16);
	else
		lb_write_bytes(w, &a->in4.sin_addr, 4);
	lb_write_number(w, lb_addr_port(a), 2);
}

static bool wire_word(const char *text, size_t len, const char *more)
{
	for (size_t i = 0; i < len; i++) {
		char c = text[i];
		bool alnum =
			(c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9');

		if (!alnum && (!c || !strchr(more, c)))
			return false;
	}
	return true;
}

bool lb_wire_name_valid(const char *name)
{
	size_t len = strnlen(name, LB_WIRE_NAME_MAX);

	return len && len < LB_WIRE_NAME_MAX && wire_word(name, len, NAME_SIGNS);
}

uint64_t lb_wire_id(const char *name)
{
	uint64_t id = lb_hash(name, strlen(name));

	return id ? id : 1;
}

/* --- out -------------------------------------------------------------------------------------- */

void lb_wire_begin(struct lb_wire_out *out, const struct lb_wire_head *head)
{
	struct lb_writer w = {out->bytes, sizeof(out->bytes)};

	lb_write_number(&w, LB_WIRE_VERSION, 1);
	lb_write_number(&w, head->kind, 1);
	lb_write_number(&w, head->seq, 4);
	lb_write_number(&w, head->sender, 8);
	lb_write_number(&w, head->incarnation, 8);
	lb_write_number(&w, head->target, 8);
	if (head->kind == LB_WIRE_PING_REQ) {
		lb_write_number(&w, head->subject, 8);
		lb_write_number(&w, head->subject_addr.sa.sa_family == AF_INET6 ? 6 : 4, 1);
		wire_put_addr(&w, &head->subject_addr);
	} else if (head->kind == LB_WIRE_SYNC || head->kind == LB_WIRE_SYNC_REPLY) {
		lb_write_number(&w, head->first, 8);
		lb_write_number(&w, head->last, 8);
	}
	out->len = w.len;
	out->section = 0;
}

void lb_wire_set_last(struct lb_wire_out *out, uint64_t last)
{
	lb_be_put(out->bytes + HEAD_BYTES + 8, last, 8);
}

static void wire_put_text(struct lb_writer *w, const char *text)
{
	size_t len = strlen(text);

	lb_write_number(w, len, 1);
	lb_write_bytes(w, text, len);
}

static void wire_put_update(struct lb_writer *w, const struct lb_wire_update *u)
{
	unsigned int flags = u->state | (unsigned int)u->accusers_count << ACCUSERS_SHIFT;

	if (u->has_identity)
		flags |= FLAG_IDENTITY;
	if (u->has_identity && u->identity.addr.sa.sa_family == AF_INET6)
		flags |= FLAG_IPV6;
	lb_write_number(w, flags, 1);
	lb_write_number(w, u->id, 8);
	lb_write_number(w, u->incarnation, 8);
	for (unsigned int i = 0; i < u->accusers_count; i++)
		lb_write_number(w, u->accusers[i], 4);
	if (!u->has_identity)
		return;
	wire_put_addr(w, &u->identity.addr);
	lb_write_number(w, u->identity.config_hash, 4);
	wire_put_text(w, u->identity.version);
	wire_put_text(w, u->identity.name);
}

bool lb_wire_add_update(struct lb_wire_out *out, const struct lb_wire_update *u)
{
	struct lb_writer w = {out->bytes, sizeof(out->bytes), out->len};

	if (!out->section) {
		lb_write_number(&w, LB_WIRE_UPDATES, 1);
		lb_write_number(&w, 0, 2);
	}
	wire_put_update(&w, u);
	if (w.full)
		return false;
	out->section = out->section ?: out->len + 1;
	out->len = w.len;
	lb_be_put(out->bytes + out->section, out->len - out->section - 2, 2);
	return true;
}

size_t lb_wire_bytes_left(const struct lb_wire_out *out)
{
	size_t left = sizeof(out->bytes) - out->len;

	return left > SECTION_BYTES ? left - SECTION_BYTES : 0;
}

bool lb_wire_add_section(struct lb_wire_out *out, enum lb_wire_section kind, const uint8_t *bytes,
			 size_t len)
{
	struct lb_writer w = {out->bytes, sizeof(out->bytes), out->len};

	if (len > lb_wire_bytes_left(out))
		return false;
	lb_write_number(&w, kind, 1);
	lb_write_number(&w, len, 2);
	lb_write_bytes(&w, bytes, len);
	out->len = w.len;
	return true;
}

/* --- in --------------------------------------------------------------------------------------- */

static int wire_read_head(struct lb_reader *r, struct lb_wire_head *h)
{
	if (lb_read_number(r, 1) != LB_WIRE_VERSION)
		return -EPROTONOSUPPORT;
	h->kind = (enum lb_wire_kind)lb_read_number(r, 1);
	if (!h->kind || h->kind >= LB_WIRE_KINDS)
		return -EPROTONOSUPPORT;
	h->seq = (uint32_t)lb_read_number(r, 4);
	h->sender = lb_read_number(r, 8);
	h->incarnation = lb_read_number(r, 8);
	h->target = lb_read_number(r, 8);
	if (h->kind == LB_WIRE_PING_REQ) {
		uint64_t family;

		h->subject = lb_read_number(r, 8);
		family = lb_read_number(r, 1);
		if (family != 4 && family != 6)
			return -EBADMSG;
		wire_take_addr(r, family == 6, &h->subject_addr);
	} else if (h->kind == LB_WIRE_SYNC || h->kind == LB_WIRE_SYNC_REPLY) {
		h->first = lb_read_number(r, 8);
		h->last = lb_read_number(r, 8);
		if (h->first > h->last)
			return -EBADMSG;
	}
	return r->bad || !h->sender ? -EBADMSG : 0;
}

/* Reads a text of letters, digits and <more>. */
static void wire_read_text(struct lb_reader *r, char *ret, size_t size, const char *more)
{
	size_t len = lb_read_number(r, 1);

	r->bad |= len >= size;
	lb_read_bytes(r, ret, len);
	r->bad = r->bad || !wire_word(ret, len, more);
	ret[r->bad ? 0 : len] = '\0';
}

static void wire_read_identity(struct lb_reader *r, bool ipv6, struct lb_wire_update *u)
{
	struct lb_wire_identity *d = &u->identity;

	wire_take_addr(r, ipv6, &d->addr);
	d->config_hash = (uint32_t)lb_read_number(r, 4);
	wire_read_text(r, d->version, sizeof(d->version), NAME_SIGNS "+~");
	wire_read_text(r, d->name, sizeof(d->name), NAME_SIGNS);
	r->bad |= !*d->name || u->id != lb_wire_id(d->name);
}

static bool wire_read_update(struct lb_reader *r, struct lb_wire_update *u)
{
	unsigned int flags = (unsigned int)lb_read_number(r, 1);

	u->state = (enum lb_member_state)(flags & FLAG_STATE);
	u->accusers_count = (uint8_t)(flags >> ACCUSERS_SHIFT & 7);
	u->has_identity = flags & FLAG_IDENTITY;
	u->id = lb_read_number(r, 8);
	u->incarnation = lb_read_number(r, 8);
	if (flags & FLAG_UNUSED || u->accusers_count > LB_WIRE_ACCUSERS || !u->id)
		return false;
	for (unsigned int i = 0; i < u->accusers_count; i++)
		u->accusers[i] = (uint32_t)lb_read_number(r, 4);
	if (u->has_identity)
		wire_read_identity(r, flags & FLAG_IPV6, u);
	else if (flags & FLAG_IPV6)
		return false;
	return !r->bad;
}

static bool wire_updates_good(struct lb_reader r)
{
	struct lb_wire_update u;

	while (r.left)
		if (!wire_read_update(&r, &u))
			return false;
	return true;
}

/*
 * Reads a section. A second one of the same kind is an error, because the two could contradict each
 * other.
 */
static bool wire_read_section(struct lb_reader *r, struct lb_wire_in *in)
{
	uint64_t kind = lb_read_number(r, 1);
	const struct lb_reader body = lb_read_vector(r, 2);

	if (body.bad)
		return false;
	if (kind == LB_WIRE_UPDATES) {
		if (in->updates || !wire_updates_good(body))
			return false;
		in->updates = body.at;
		in->updates_len = body.left;
	} else if (kind >= LB_WIRE_SHARES && kind < LB_WIRE_SECTIONS) {
		if (in->sections[kind].bytes)
			return false;
		in->sections[kind] = (struct lb_wire_bytes){body.at, body.left};
	}
	return true;
}

int lb_wire_open(struct lb_wire_in *ret, const uint8_t *bytes, size_t len)
{
	struct lb_reader r = {bytes, len};
	struct lb_wire_in in = {};
	int err;

	if (len < HEAD_BYTES || len > LB_WIRE_BYTES_MAX)
		return -EBADMSG;
	err = wire_read_head(&r, &in.head);
	if (err)
		return err;
	while (r.left)
		if (!wire_read_section(&r, &in))
			return -EBADMSG;
	*ret = in;
	return 0;
}

bool lb_wire_next_update(struct lb_wire_in *in, struct lb_wire_update *u)
{
	struct lb_reader r = {in->updates, in->updates_len};

	if (!r.left || !wire_read_update(&r, u))
		return false;
	in->updates = r.at;
	in->updates_len = r.left;
	return true;
}
