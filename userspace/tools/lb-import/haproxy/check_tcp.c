/* SPDX-License-Identifier: MIT */
/*
 * Translates `tcp-check` rules, and the dialogues that HAProxy has built in. Those become steps
 * that ask the same: our own protocols log in, and so would judge some servers otherwise.
 */
#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#include "tools/lb-import/checks.h"
#include "tools/lb-import/haproxy/check.h"

/* What may stand between `expect` and its kind, each with a value. */
#define EXPECT_OPTIONS "min-recv|comment|ok-status|error-status|tout-status|on-*|status-code"

/* The length of an element in BER, in its short and long forms. */
#define BER_LENGTH "([\\x00-\\x7f]|\\x81.|\\x82..|\\x84....)"

struct lb_haproxy_expect lb_haproxy_check_read_expect(const struct lb_stmt *s)
{
	struct lb_haproxy_expect e = {0};
	size_t i = 2;

	while (lb_word_among(lb_stmt_word(s, i), EXPECT_OPTIONS))
		i += 2;
	e.kind = lb_stmt_word(s, i);
	e.negated = e.kind[0] == '!';
	if (e.negated && !*++e.kind)
		e.kind = lb_stmt_word(s, ++i);
	e.value = lb_stmt_word(s, i + 1);
	if (!lb_word_among(lb_haproxy_value(s, "min-recv"), "|-1"))
		lb_remark_timing(s, "`min-recv` is left out: the check waits for more of an answer "
				    "that does not match yet");
	if (lb_stmt_search(s, 2, "L7OKC"))
		lb_remark_routing(s, "the status L7OKC is left out: such a server does not drain");
	return e;
}

bool lb_haproxy_check_connect(struct lb_haproxy_dialogue *d, const struct lb_stmt *s,
			      bool has_begun)
{
	if (d->connect || has_begun) {
		lb_remark_routing(
			s, "a check has one connection, so the rest of this one is left out");
		return false;
	}
	d->connect = s;
	if (lb_stmt_search(s, 2, "via-socks4|proto|alpn"))
		lb_remark_routing(s,
				  "`via-socks4`, `proto` and `alpn` have no counterpart in checks");
	return true;
}

/* --- steps ------------------------------------------------------------------------------------ */

static const char *steps_bytes_of_hex(const struct lb_stmt *s, const char *hex)
{
	struct lb_buffer b = {.job = s->job};

	for (hex = lb_stmt_fixed(s, hex); *hex; hex += 2) {
		if (!isxdigit((unsigned char)hex[0]) || !isxdigit((unsigned char)hex[1]))
			lb_stmt_fail(s, "expected pairs of hexadecimal digits");
		lb_word_add_byte(&b, (char)strtoul((char[]){hex[0], hex[1], '\0'}, NULL, 16));
	}
	return lb_buffer_take(&b);
}

static void steps_add(struct lb_haproxy_dialogue *d, const struct lb_stmt *s)
{
	d->step = lb_node_map(d->node, "steps[]");
	d->step->from = s;
}

static void steps_send(struct lb_haproxy_dialogue *d, const struct lb_stmt *s, const char *bytes)
{
	const struct lb_node *sent = lb_node_get(d->step, "send");

	if (sent && d->step->count == 1)
		bytes = lb_job_print(s->job, "%s%s", sent->text, bytes);
	else
		steps_add(d, s);
	lb_node_text(d->step, "send", bytes);
}

static void steps_set(struct lb_haproxy_dialogue *d, const struct lb_stmt *s, const char *key,
		      const char *value)
{
	if (!d->step || lb_node_get(d->step, key))
		steps_add(d, s);
	lb_node_text(d->step, key, value);
}

/* Other programs read "\x84" in YAML as a character and not as a byte, so such a text gets hex. */
static void steps_prefer_hex(struct lb_node *step)
{
	struct lb_node *send = lb_node_get(step, "send");
	struct lb_buffer hex = {.job = step->from->job};
	bool is_ascii = true;

	if (!send || lb_word_has_variable(send->text))
		return;
	for (const char *at = send->text; *at; at++) {
		unsigned char byte = (unsigned char)(*at == LB_MARK && at[1] ? *++at - '0' : *at);

		is_ascii &= byte < 0x80;
		lb_buffer_put(&hex, lb_job_print(hex.job, "%02x", byte));
	}
	if (is_ascii)
		return;
	send->key = "send_hex";
	send->text = hex.text;
}

/* --- tcp-check -------------------------------------------------------------------------------- */

static void steps_expect(struct lb_haproxy_dialogue *d, const struct lb_stmt *s)
{
	struct lb_haproxy_expect e = lb_haproxy_check_read_expect(s);

	if (!strcmp(e.kind, "binary"))
		e.value = steps_bytes_of_hex(s, e.value);
	if (lb_word_among(e.kind, "string|binary"))
		steps_set(d, s, e.negated ? "expect_lacks" : "expect_contains", e.value);
	else if (!strcmp(e.kind, "rstring") && !e.negated)
		steps_set(d, s, "expect_pattern", lb_checks_pattern(s->job, e.value));
	else
		lb_remark_routing(s, "`%s%.40s` has no counterpart and is left out",
				  e.negated ? "! " : "", e.kind);
	if (e.negated && lb_word_among(e.kind, "string|binary"))
		lb_remark_routing(s, "with `!`, a server now also passes if it answers and keeps "
				     "the connection open");
}

static void steps_of_rules(struct lb_haproxy_dialogue *d)
{
	const struct lb_stmt *holder = lb_stmt_holder(d->backend, "tcp-check");

	/* Rules in `defaults` are inherited only together with their option. */
	if (!lb_stmt_is(lb_stmt_setting(holder, LB_HAPROXY_CHECK_OPTIONS), "option tcp-check"))
		return;
	lb_stmt_each (s, holder) {
		const char *value = lb_stmt_word(s, 2);
		bool has_format = lb_stmt_is(s, "tcp-check send-lf|tcp-check send-binary-lf") &&
				  strchr(value, '%');

		if (lb_stmt_is(s, "tcp-check connect")) {
			if (!lb_haproxy_check_connect(d, s, d->step))
				return;
		} else if (lb_stmt_is(s, "tcp-check send|tcp-check send-lf") && !has_format) {
			steps_send(d, s, value);
		} else if (lb_stmt_is(s, "tcp-check send-binary*") && !has_format) {
			steps_send(d, s, steps_bytes_of_hex(s, value));
		} else if (lb_stmt_is(s, "tcp-check expect")) {
			steps_expect(d, s);
		} else if (lb_stmt_is(s, "tcp-check comment")) {
			lb_remark_skip(s, NULL);
		} else if (lb_stmt_is(s, "tcp-check")) {
			lb_remark_unknown(s);
		}
	}
}

/* --- built-in dialogues ----------------------------------------------------------------------- */

static void steps_send_hex(struct lb_haproxy_dialogue *d, const char *hex)
{
	steps_send(d, d->option, steps_bytes_of_hex(d->option, hex));
}

/*
 * Sends a startup message, and expects a request to authenticate or the word that none is needed.
 * An error that follows that word, such as an unknown database, does not count.
 */
static void steps_of_pgsql(struct lb_haproxy_dialogue *d)
{
	const struct lb_stmt *o = d->option;
	const char *user = lb_stmt_fixed(o, lb_stmt_word(o, 3));

	if (!user[0]) {
		lb_node_word(d->node, "protocol", "pgsql");
		lb_remark_differs(o, "HAProxy refuses this option without `user`; the check now "
				     "logs in with a default name");
		return;
	}
	steps_send_hex(d, lb_job_print(o->job, "%08zx00030000", strlen(user) + 15));
	steps_send(d, o, "user");
	steps_send_hex(d, "00");
	steps_send(d, o, user);
	steps_send_hex(d, "0000");
	steps_set(d, o, "expect", steps_bytes_of_hex(o, "52000000"));
	lb_remark_note(o, "the check sends the same bytes; `protocol: pgsql` could also log in");
}

/*
 * Expects a greeting. With a user, sends a login without a password and COM_QUIT, and expects any
 * answer but an error. A message has its length in 3 bytes, its number, and 0xff if it is an error.
 */
static void steps_of_mysql(struct lb_haproxy_dialogue *d)
{
	const struct lb_stmt *o = d->option;
	const char *user = lb_stmt_fixed(o, lb_stmt_word(o, 3));
	/* Flags and the largest packet; since 4.1 also the character set and 23 unused bytes. */
	const char *client = strcmp(lb_stmt_word(o, 4), "pre-41")
				     ? lb_job_print(o->job, "008200000080000121%046d", 0)
				     : "0080000001";
	size_t size = strlen(client) / 2 + strlen(user) + 2;

	steps_set(d, o, "expect_pattern", "(?s)^..\\x00\\x00[^\\xff]");
	if (!user[0]) {
		lb_remark_note(o, "as before, MySQL counts each check against max_connect_errors; "
				  "`protocol: mysql` avoids that");
		return;
	}
	steps_send_hex(
		d, lb_job_print(o->job, "%02zx%02zx0001%s", size & 0xff, size >> 8 & 0xff, client));
	steps_send(d, o, user);
	steps_send_hex(d, "00000100000001");
	steps_set(d, o, "expect_pattern", "(?s)^..\\x00\\x02[^\\xff]");
	lb_remark_note(o, "the check sends the same bytes; `protocol: mysql` could also query");
}

/* A greeting of several lines fails. */
static void steps_of_smtp(struct lb_haproxy_dialogue *d)
{
	const struct lb_stmt *o = d->option;
	bool has_own = o->words.count > 3 && lb_word_among(lb_stmt_word(o, 2), "HELO|EHLO");

	steps_set(d, o, "expect_pattern", "^2\\d\\d[ \\r]");
	steps_send(d, o,
		   lb_job_print(o->job, "%s\r\n", has_own ? lb_stmt_rest(o, 2) : "HELO localhost"));
	steps_set(d, o, "expect_pattern", "^(2\\d\\d-.*\\r\\n)*2\\d\\d( .*)?\\r?\\n");
	steps_send(d, o, "QUIT\r\n");
	steps_set(d, o, "expect_pattern", "^2\\d\\d[- \\r]");
}

/* An anonymous bind, and its response with the result code "success" (RFC 4511, 4.2). */
static void steps_of_ldap(struct lb_haproxy_dialogue *d)
{
	steps_set(d, d->option, "send_hex", "300c020101600702010304008000");
	steps_set(d, d->option, "expect_pattern",
		  "(?s)^\\x30" BER_LENGTH "\\x02\\x01\\x01\\x61" BER_LENGTH "\\x0a\\x01\\x00");
}

/*
 * A ClientHello of SSL 3.0 with the cipher suites 0x01 to 0x1b and 0x2f to 0x3a. A record with a
 * handshake or an alert passes, so the server need not accept anything of it.
 */
static void steps_of_hello(struct lb_haproxy_dialogue *d)
{
	struct lb_buffer hex = {.job = d->option->job};

	/* The headers, the version, 32 bytes in place of random ones, no session, 39 suites. */
	lb_buffer_put(&hex, lb_job_print(hex.job, "1603000079010000750300%064d00004e", 1));
	for (unsigned int suite = 0x01; suite <= 0x3a; suite = suite == 0x1b ? 0x2f : suite + 1)
		lb_buffer_put(&hex, lb_job_print(hex.job, "%04x", suite));
	lb_buffer_put(&hex, "0100"); /* no compression */
	steps_set(d, d->option, "send_hex", hex.text);
	steps_set(d, d->option, "expect_pattern", "(?s)^[\\x15\\x16]....");
	lb_remark_note(d->option,
		       "the check sends the same old hello; `tls: true` would make a handshake");
}

void lb_haproxy_check_tcp(struct lb_haproxy_dialogue *d)
{
	const char *name = lb_stmt_word(d->option, 1);

	if (!strcmp(name, "tcp-check")) {
		steps_of_rules(d);
	} else if (!strcmp(name, "mysql-check")) {
		steps_of_mysql(d);
	} else if (!strcmp(name, "pgsql-check")) {
		steps_of_pgsql(d);
	} else if (!strcmp(name, "redis-check")) {
		steps_send(d, d->option, "*1\r\n$4\r\nPING\r\n");
		steps_set(d, d->option, "expect_contains", "+PONG\r\n");
	} else if (!strcmp(name, "smtpchk")) {
		steps_of_smtp(d);
	} else if (!strcmp(name, "ldap-check")) {
		steps_of_ldap(d);
	} else if (!strcmp(name, "ssl-hello-chk")) {
		steps_of_hello(d);
	} else {
		lb_remark_routing(d->option,
				  "`option %s` has no counterpart: the check only connects", name);
	}
	lb_node_each (step, lb_node_get(d->node, "steps"))
		steps_prefer_hex(step);
	/* A single step needs no list. */
	if (d->step && d->step->parent->count == 1) {
		while (d->step->first)
			lb_node_move(d->step->first, d->node);
		lb_node_move(d->step->parent, NULL);
	}
}
