/* SPDX-License-Identifier: MIT */
/*
 * See client_hello.h. Any client can send this data. This file must never read a byte before the
 * length has been checked, nor accept a name that two parsers could understand in two ways.
 */
#include "tls/client_hello.h"

#include <ctype.h>
#include <errno.h>
#include <string.h>

#include "base/bytes.h"

#define RECORD_HEAD      5u
#define RECORD_MAX       16384u
#define RECORD_HANDSHAKE 22
#define MESSAGE_HEAD     4u
#define MESSAGE_HELLO    1
#define VERSION_MAJOR    3 /* major version of SSL 3.0 and all versions of TLS */
#define RANDOM_BYTES     32u
#define SESSION_ID_MAX   32u

#define EXTENSION_SERVER_NAME 0
#define EXTENSION_ALPN        16
#define NAME_HOST             0

/* --- the message ------------------------------------------------------------------------------ */

/*
 * Copies a host name to <name> in lower case. Ignores a dot at its end, which stands for the DNS
 * root. Refuses characters that could manipulate a log or end a string.
 */
static bool hello_read_host(struct lb_reader text, char *name)
{
	if (text.left && text.at[text.left - 1] == '.')
		text.left--;
	if (!text.left || text.left > LB_CLIENT_HELLO_NAME_MAX || *name)
		return false;
	for (size_t i = 0; i < text.left; i++)
		if (text.at[i] <= 0x20 || text.at[i] >= 0x7f)
			return false;
	for (size_t i = 0; i < text.left; i++)
		name[i] = (char)tolower(text.at[i]);
	name[text.left] = '\0';
	return true;
}

static bool hello_read_server_name(struct lb_reader body, struct lb_client_hello *ret)
{
	struct lb_reader list = lb_read_vector(&body, 2);

	if (body.left || !list.left)
		return false;
	while (list.left) {
		uint64_t type = lb_read_number(&list, 1);
		struct lb_reader name = lb_read_vector(&list, 2);

		if (name.bad || (type == NAME_HOST && !hello_read_host(name, ret->name)))
			return false;
	}
	return true;
}

static bool hello_read_alpn(struct lb_reader body, struct lb_client_hello *ret)
{
	struct lb_reader list = lb_read_vector(&body, 2);

	if (body.left || !list.left)
		return false;
	ret->alpn = list.at;
	ret->alpn_len = list.left;
	while (list.left)
		if (!lb_read_vector(&list, 1).left)
			return false;
	return true;
}

/*
 * Refuses an extension that occurs twice: this node could use the first one and the backend the
 * second.
 */
static bool hello_read_extensions(struct lb_reader all, struct lb_client_hello *ret)
{
	bool named = false, offered = false;

	while (all.left) {
		uint64_t type = lb_read_number(&all, 2);
		struct lb_reader body = lb_read_vector(&all, 2);

		if (body.bad)
			return false;
		if (type == EXTENSION_SERVER_NAME) {
			if (named || !hello_read_server_name(body, ret))
				return false;
			named = true;
		} else if (type == EXTENSION_ALPN) {
			if (offered || !hello_read_alpn(body, ret))
				return false;
			offered = true;
		}
	}
	return true;
}

static bool hello_read_message(struct lb_reader body, struct lb_client_hello *ret)
{
	uint64_t version = lb_read_number(&body, 2);
	struct lb_reader session, suites, methods, extensions;

	(void)lb_read_span(&body, RANDOM_BYTES);
	session = lb_read_vector(&body, 1);
	suites = lb_read_vector(&body, 2);
	methods = lb_read_vector(&body, 1);
	if (body.bad || version >> 8 != VERSION_MAJOR || session.left > SESSION_ID_MAX ||
	    !suites.left || suites.left % 2 || !methods.left)
		return false;
	/* A ClientHello need not have extensions before TLS 1.3 (RFC 5246, 7.4.1.2). */
	if (!body.left)
		return true;
	extensions = lb_read_vector(&body, 2);
	return !body.bad && !body.left && hello_read_extensions(extensions, ret);
}

/* --- records ---------------------------------------------------------------------------------- */

/* Progress of joining the message from its records. */
struct reading {
	/*
	 * The message is joined at the beginning of <data>, without the headers of records: <used>
	 * bytes so far.
	 */
	uint8_t *data;
	size_t used;
	size_t at, len; /* offset of the next record in <data>; length of <data> */
	size_t message; /* length of the message with its header; 0: not known yet */
};

/*
 * Checks the next record, of which <have> bytes have arrived. Returns 0, or an error if it cannot
 * be part of a ClientHello.
 */
static int hello_check_record(const struct reading *r, size_t have)
{
	const uint8_t *head = r->data + r->at;
	size_t size;

	if (have > 0 && head[0] != RECORD_HANDSHAKE)
		return r->used ? -EBADMSG : -EPROTO;
	if (have > 1 && head[1] != VERSION_MAJOR)
		return r->used ? -EBADMSG : -EPROTO;
	if (have < RECORD_HEAD)
		return 0;
	size = lb_be_get(head + 3, 2);
	return size && size <= RECORD_MAX ? 0 : -EBADMSG;
}

static int hello_check_message(struct reading *r)
{
	const uint8_t *head = r->data;

	if (r->used > 0 && head[0] != MESSAGE_HELLO)
		return -EPROTO;
	if (r->used < MESSAGE_HEAD)
		return 0;
	r->message = MESSAGE_HEAD + lb_be_get(head + 1, 3);
	return r->message <= LB_CLIENT_HELLO_MAX ? 0 : -EMSGSIZE;
}

static bool hello_is_whole(const struct reading *r)
{
	return r->message && r->used >= r->message;
}

/*
 * Returns how many bytes of the connection are needed to continue. <left> bytes of the current
 * record have not arrived. If the message is longer than that, the header of another record
 * follows.
 */
static size_t hello_need_of(const struct reading *r, size_t left)
{
	size_t missing = (r->message ? r->message : MESSAGE_HEAD) - r->used;

	return missing <= left ? r->len + missing : r->len + left + RECORD_HEAD + 1;
}

/*
 * Joins the contents of the records at the beginning of the buffer. Returns 0 when the message is
 * complete, -EAGAIN with *need filled in, or another error.
 */
static int hello_gather(struct reading *r, size_t *need)
{
	while (!hello_is_whole(r)) {
		size_t have = r->len - r->at, size, here;
		int err = hello_check_record(r, have);

		if (err)
			return err;
		if (have <= RECORD_HEAD) {
			*need = r->at + RECORD_HEAD + 1;
			return -EAGAIN;
		}
		size = lb_be_get(r->data + r->at + 3, 2);
		have -= RECORD_HEAD;
		here = have < size ? have : size;
		memmove(r->data + r->used, r->data + r->at + RECORD_HEAD, here);
		r->used += here;
		r->at += RECORD_HEAD + here;
		err = hello_check_message(r);
		if (err)
			return err;
		if (here < size && !hello_is_whole(r)) {
			*need = hello_need_of(r, size - here);
			return -EAGAIN;
		}
	}
	return 0;
}

int lb_client_hello_read(uint8_t *data, size_t len, struct lb_client_hello *ret, size_t *need)
{
	struct reading r = {.data = data, .len = len};
	struct lb_client_hello hello = {0};
	size_t more = 0;
	int err;

	if (r.len > LB_CLIENT_HELLO_WIRE_MAX)
		r.len = LB_CLIENT_HELLO_WIRE_MAX;
	err = hello_gather(&r, &more);
	if (err == -EAGAIN && more > LB_CLIENT_HELLO_WIRE_MAX)
		return -EMSGSIZE;
	if (err == -EAGAIN)
		*need = more;
	if (err)
		return err;
	if (!hello_read_message((struct lb_reader){data + MESSAGE_HEAD, r.message - MESSAGE_HEAD},
				&hello))
		return -EBADMSG;
	*ret = hello;
	return 0;
}

bool lb_client_hello_offers(const struct lb_client_hello *hello, const char *protocol)
{
	struct lb_reader list = {hello->alpn, hello->alpn_len};
	size_t len = strlen(protocol);

	while (lb_reader_has_more(&list)) {
		struct lb_reader one = lb_read_vector(&list, 1);

		if (one.left == len && !memcmp(one.at, protocol, len))
			return true;
	}
	return false;
}
