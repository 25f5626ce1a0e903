/* SPDX-License-Identifier: MIT */
/* Translates HAProxy's health checks: their timing, their target and their dialogue. */
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/pattern.h"
#include "tools/lb-import/haproxy/haproxy.h"

#define PROTOCOLS                                                                   \
	"option httpchk|option tcp-check|option mysql-check|option pgsql-check|"    \
	"option redis-check|option smtpchk|option ldap-check|option ssl-hello-chk|" \
	"option external-check|option spop-check"
/* What may stand between `expect` and its kind, each with a value. */
#define EXPECT_OPTIONS "min-recv|comment|ok-status|error-status|tout-status|on-*|status-code"

#define STATUS_MIN 100
#define STATUS_END 600

struct check {
	struct lb_node *pool, *node;
	const struct lb_haproxy_use *use;
	struct lb_array servers;       /* those with `check` */
	const struct lb_stmt *option;  /* one of PROTOCOLS, or NULL */
	const struct lb_stmt *connect; /* the first `tcp-check connect` or `http-check connect` */
	struct lb_node *step;          /* the last one */
};

struct expectation {
	bool negated;
	const char *kind, *value;
};

static struct expectation check_read_expect(const struct lb_stmt *s)
{
	struct expectation e = {0};
	size_t i = 2;

	while (lb_word_among(lb_stmt_word(s, i), EXPECT_OPTIONS))
		i += 2;
	e.kind = lb_stmt_word(s, i);
	e.negated = e.kind[0] == '!';
	if (e.negated && !*++e.kind)
		e.kind = lb_stmt_word(s, ++i);
	e.value = lb_stmt_word(s, i + 1);
	return e;
}

static const char *check_bytes_of_hex(const struct lb_stmt *s, const char *hex)
{
	struct lb_buffer b = {.job = s->job};

	for (hex = lb_stmt_fixed(s, hex); *hex; hex += 2) {
		if (!isxdigit((unsigned char)hex[0]) || !isxdigit((unsigned char)hex[1]))
			lb_stmt_fail(s, "expected pairs of hexadecimal digits");
		lb_word_add_byte(&b, (char)strtoul((char[]){hex[0], hex[1], '\0'}, NULL, 16));
	}
	return lb_buffer_take(&b);
}

/* Our key for <e>, or NULL. Turns its value into bytes. */
static const char *check_key_of(const struct lb_stmt *s, struct expectation *e)
{
	if (!strcmp(e->kind, "binary"))
		e->value = check_bytes_of_hex(s, e->value);
	if (lb_word_among(e->kind, "string|binary"))
		return e->negated ? "expect_lacks" : "expect_contains";
	return !strcmp(e->kind, "rstring") && !e->negated ? "expect_pattern" : NULL;
}

static void check_new_step(struct check *c, const struct lb_stmt *s)
{
	c->step = lb_node_map(c->node, "steps[]");
	c->step->from = s;
}

static void check_send(struct check *c, const struct lb_stmt *s, const char *bytes)
{
	const struct lb_node *sent = lb_node_get(c->step, "send");

	if (sent && c->step->count == 1)
		bytes = lb_job_print(s->job, "%s%s", sent->text, bytes);
	else
		check_new_step(c, s);
	lb_node_text(c->step, "send", bytes);
}

static void check_expect(struct check *c, const struct lb_stmt *s, const char *key,
			 const char *bytes)
{
	if (!c->step || lb_node_get(c->step, key))
		check_new_step(c, s);
	lb_node_text(c->step, key, bytes);
}

/* Returns false if <s> begins a second connection, which our checks do not have. */
static bool check_connect(struct check *c, const struct lb_stmt *s, bool has_begun)
{
	if (c->connect || has_begun) {
		lb_remark_differs(
			s, "a check has one connection, so the rest of this one is left out");
		return false;
	}
	c->connect = s;
	if (lb_stmt_search(s, 2, "via-socks4|proto|alpn"))
		lb_remark_differs(s,
				  "`via-socks4`, `proto` and `alpn` have no counterpart in checks");
	return true;
}

static void check_tcp(struct check *c)
{
	const struct lb_stmt *holder = lb_stmt_holder(c->use->backend, "tcp-check");

	lb_stmt_each (s, holder) {
		const char *value = lb_stmt_word(s, 2), *key;
		struct expectation e;

		if (lb_stmt_is(s, "tcp-check connect")) {
			if (!check_connect(c, s, c->step))
				return;
		} else if (lb_stmt_is(s, "tcp-check send") ||
			   (lb_stmt_is(s, "tcp-check send-lf") && !strchr(value, '%'))) {
			check_send(c, s, value);
		} else if (lb_stmt_is(s, "tcp-check send-binary")) {
			check_send(c, s, check_bytes_of_hex(s, value));
		} else if (lb_stmt_is(s, "tcp-check expect")) {
			e = check_read_expect(s);
			key = check_key_of(s, &e);
			if (key)
				check_expect(c, s, key, e.value);
			else
				lb_remark_unknown(s);
		} else if (lb_stmt_is(s, "tcp-check comment")) {
			lb_remark_skip(s, NULL);
		} else if (lb_stmt_is(s, "tcp-check")) {
			lb_remark_unknown(s);
		}
	}
}

static void check_header(struct check *c, const struct lb_stmt *s, const char *header)
{
	if (!strncasecmp(header, "host:", 5))
		lb_node_text(c->node, "host", header + 5 + strspn(header + 5, " "))->from = s;
	else
		lb_node_text(c->node, "headers[]", header)->from = s;
}

static void check_http_send(struct check *c, const struct lb_stmt *s)
{
	for (size_t i = 2; i < s->words.count; i += 2) {
		const char *name = lb_stmt_word(s, i), *value = lb_stmt_word(s, i + 1);
		const char *content = lb_stmt_word(s, i + 2);

		if (!strcmp(name, "hdr"))
			i++;
		if (!strcmp(name, "hdr") && !strchr(content, '%'))
			check_header(c, s, lb_job_print(s->job, "%s: %s", value, content));
		else if (lb_word_among(name, "meth|uri|body"))
			lb_node_text(c->node,
				     name[0] == 'm'   ? "method"
				     : name[0] == 'u' ? "path"
						      : name,
				     value)
				->from = s;
		else if (!lb_word_among(name, "ver|comment"))
			lb_remark_differs(s, "`%.40s` with a log format has no counterpart", name);
	}
}

static bool check_match_statuses(const struct lb_stmt *s, const char *regex, bool *matches)
{
	char problem[LB_PATTERN_PROBLEM_BYTES], status[16];
	struct lb_pattern *pattern = NULL;
	uint32_t work = 0;
	int found = lb_pattern_new(&pattern, regex, strlen(regex), problem);

	for (unsigned int i = STATUS_MIN; i < STATUS_END && found >= 0; i++) {
		snprintf(status, sizeof(status), "%u", i);
		found = lb_pattern_find(pattern, status, strlen(status), NULL, &work);
		matches[i] = found == 1;
	}
	lb_pattern_free(&pattern);
	lb_job_spend(s->job, 16 * (size_t)work + 20000);
	return found >= 0;
}

/* Clears the statuses in <passes> that <e> refuses. False: it cannot be read. */
static bool check_filter_statuses(const struct lb_stmt *s, const struct expectation *e,
				  bool *passes)
{
	const char *at = lb_stmt_fixed(s, e->value);
	bool matches[STATUS_END] = {0};

	if (!strcmp(e->kind, "rstatus") && !check_match_statuses(s, at, matches))
		return false;
	while (!strcmp(e->kind, "status") && *at) {
		uint64_t from, to;

		if (!lb_word_digits(&at, &from))
			return false;
		to = from;
		if (*at == '-' && (at++, !lb_word_digits(&at, &to)))
			return false;
		for (; from <= to && from < STATUS_END; from++)
			matches[from] = true;
		at += *at == ',';
	}
	for (size_t i = STATUS_MIN; i < STATUS_END; i++)
		passes[i] &= matches[i] != e->negated;
	return true;
}

static void check_write_statuses(struct check *c, const bool *passes)
{
	struct lb_job *job = c->node->from->job;

	/* Statuses below 200 are no final answers. */
	for (size_t from = 200, to; from < STATUS_END; from = to + 1) {
		for (to = from; to < STATUS_END && passes[to];)
			to++;
		if (to > from + 1)
			lb_node_word(c->node, "expect_status[]",
				     lb_job_print(job, "%zu-%zu", from, to - 1));
		else if (to > from)
			lb_node_number(c->node, "expect_status[]", from);
	}
}

static void check_http_expect(struct check *c, const struct lb_stmt *s, bool *passes)
{
	struct expectation e = check_read_expect(s);
	const char *key = check_key_of(s, &e);

	if (key && !lb_node_get(c->node, key))
		lb_node_text(c->node, key, e.value)->from = s;
	else if (!lb_word_among(e.kind, "status|rstatus") || !check_filter_statuses(s, &e, passes))
		lb_remark_unknown(s);
}

/* `option httpchk [[METHOD] URI [VERSION]]`. Old files have their headers behind the version. */
static void check_http(struct check *c, const struct lb_stmt *o)
{
	/* An `option httpchk` of its own ends the rules that a section would inherit. */
	const struct lb_stmt *holder = lb_stmt_holder(c->use->backend, "http-check|option httpchk");
	struct lb_array lines = lb_word_split(o->job, lb_stmt_word(o, 4), "\r\n");
	bool passes[STATUS_END], expects = false;

	memset(passes, true, sizeof(passes));
	lb_node_word(c->node, "protocol", "http");
	lb_node_text(c->node, "method", o->words.count > 3 ? lb_stmt_word(o, 2) : "OPTIONS");
	if (o->words.count > 2)
		lb_node_text(c->node, "path", lb_stmt_word(o, o->words.count > 3 ? 3 : 2))->from =
			o;
	for (size_t i = 1; i < lines.count; i++)
		check_header(c, o, lines.at[i]);
	if (lines.count == 1 && o->words.count > 5)
		lb_node_text(c->node, "host", lb_stmt_word(o, 5));
	lb_stmt_each (s, holder) {
		if (lb_stmt_is(s, "http-check connect") && !check_connect(c, s, expects))
			break;
		if (lb_stmt_is(s, "http-check send") && expects) {
			lb_remark_differs(
				s, "a check has one request, so the rest of this one is left out");
			break;
		}
		if (lb_stmt_is(s, "http-check send"))
			check_http_send(c, s);
		else if (lb_stmt_is(s, "http-check expect"))
			check_http_expect(c, s, passes);
		else if (lb_stmt_is(s, "http-check comment|http-check send-state"))
			lb_remark_skip(s, NULL);
		else if (lb_stmt_is(s, "http-check") && !lb_stmt_is(s, "http-check connect"))
			lb_remark_unknown(s);
		expects |= lb_stmt_is(s, "http-check expect");
	}
	if (expects)
		check_write_statuses(c, passes);
}

static void check_database(struct check *c, const char *protocol)
{
	const char *user = lb_haproxy_value(c->option, "user");

	lb_node_word(c->node, "protocol", protocol);
	if (user[0])
		lb_node_text(c->node, "user", user);
	if (!strcmp(protocol, "mysql"))
		lb_node_text(c->node, "query", "");
	if (user[0])
		lb_remark_note(c->option,
			       "a server that refuses only the check's user counts as up");
}

static void check_dialogue(struct check *c, const struct lb_stmt *o)
{
	const char *name = lb_stmt_word(o, 1);

	if (!strcmp(name, "httpchk")) {
		check_http(c, o);
	} else if (!strcmp(name, "tcp-check")) {
		check_tcp(c);
	} else if (lb_word_among(name, "mysql-check|pgsql-check")) {
		check_database(c, name[0] == 'm' ? "mysql" : "pgsql");
	} else if (!strcmp(name, "redis-check")) {
		check_send(c, o, "PING\r\n");
		check_expect(c, o, "expect", "+PONG");
	} else if (!strcmp(name, "smtpchk")) {
		check_expect(c, o, "expect", "2");
		check_send(
			c, o,
			lb_job_print(o->job, "%s\r\n",
				     o->words.count > 3 ? lb_stmt_rest(o, 2) : "HELO localhost"));
		check_expect(c, o, "expect", "2");
		check_send(c, o, "QUIT\r\n");
	} else if (!strcmp(name, "ldap-check")) {
		/* An anonymous bind, and the result code "success" (RFC 4511, 4.2). */
		check_send(c, o, check_bytes_of_hex(o, "300c020101600702010304008000"));
		check_expect(c, o, "expect_contains", check_bytes_of_hex(o, "0a0100"));
	} else if (!strcmp(name, "ssl-hello-chk")) {
		lb_remark_note(o, "the check now makes a whole TLS handshake");
	} else {
		lb_remark_differs(o, "`option %s` has no counterpart: the check only connects",
				  name);
	}
	/* A single step needs no list. */
	if (c->step && c->step->parent->count == 1) {
		while (c->step->first)
			lb_node_move(c->step->first, c->node);
		lb_node_move(c->step->parent, NULL);
	}
}

/* Sets <key> for all checks if the servers agree on <option>, else for each. Whether any has it. */
static bool check_target(struct check *c, const char *option, const char *key)
{
	const char *value = lb_haproxy_value(c->connect, option);
	bool agree = lb_haproxy_servers_agree(&c->servers, option), any = false;
	struct lb_job *job = c->node->from->job;
	struct lb_node *(*set)(struct lb_node *, const char *, const char *) = lb_node_text;

	for (size_t i = 0; i < c->servers.count; i++) {
		const struct lb_haproxy_server *server = c->servers.at[i];
		const struct lb_haproxy_option *o = lb_haproxy_server_option(server, option);
		const struct lb_stmt *s = value[0] || !o ? c->connect : o->s;
		const char *text = value[0] || !o ? value : o->value;
		bool for_all = agree || value[0];

		if (!text[0])
			continue;
		if (!strcmp(key, "port")) {
			text = lb_job_print(job, "%llu",
					    (unsigned long long)lb_stmt_number(s, text));
			set = lb_node_word;
		}
		set(for_all ? c->node : lb_node_map(server->node, "check"), key,
		    lb_stmt_fixed(s, text))
			->from = s;
		any = true;
	}
	return any;
}

/*
 * A check uses TLS and the PROXY header as clients do, unless it has a port, an address or a
 * `connect` of its own. Ours also does if these equal the server's, so the keys are written out.
 */
static void check_transport(struct check *c)
{
	const struct lb_stmt *connect =
		lb_stmt_search(c->connect, 2, "default") ? NULL : c->connect;
	bool elsewhere = check_target(c, "port", "port"), tls, header;
	bool has_tls = lb_node_get(c->pool, "backend_tls");
	bool has_header = lb_node_get(c->pool, "proxy_protocol");
	const struct lb_haproxy_option *verify;

	elsewhere |= check_target(c, "addr", "address") || connect;
	tls = connect ? lb_stmt_search(connect, 2, "ssl")
		      : lb_haproxy_common_option(&c->servers, "check-ssl") ||
				(has_tls && !elsewhere);
	header = connect ? lb_stmt_search(connect, 2, "send-proxy")
			 : lb_haproxy_common_option(&c->servers, "check-send-proxy") ||
				   (has_header && !elsewhere);
	if (tls && !has_tls) {
		verify = lb_haproxy_server_option(c->servers.at[0], "verify");
		if (!verify || strcmp(verify->value, "none") ||
		    lb_haproxy_server_option(c->servers.at[0], "crt|check-sni"))
			lb_haproxy_server_tls(c->node, "tls_settings", &c->servers, c->node->from);
	}
	for (size_t i = 0; tls && i < c->servers.count; i++) {
		const struct lb_haproxy_server *server = c->servers.at[i];
		const struct lb_haproxy_option *sni = lb_haproxy_server_option(server, "check-sni");
		const char *name = lb_haproxy_value(connect, "sni");

		if (name[0] || sni)
			lb_node_text(server->node, "check.tls_name", name[0] ? name : sni->value);
	}
	tls |= lb_stmt_is(c->option, "option ssl-hello-chk");
	if (tls != has_tls || (tls && elsewhere) ||
	    (c->use->is_sni_route && lb_stmt_is(c->option, "option httpchk")))
		lb_node_word(c->node, "tls", tls ? "true" : "false");
	if (header != has_header || (header && elsewhere))
		lb_node_word(c->node, "send_proxy", header ? "true" : "false");
}

static uint64_t check_time(struct check *c, const char *option, const char *key, uint64_t fallback)
{
	const struct lb_haproxy_option *o = lb_haproxy_common_option(&c->servers, option);
	uint64_t ms = o ? lb_haproxy_time(o->s, o->value) : fallback;

	if (ms)
		lb_node_time(c->node, key, ms)->from = o ? o->s : c->node->from;
	return ms;
}

static void check_count(struct check *c, const char *option, uint64_t fallback)
{
	const struct lb_haproxy_option *o = lb_haproxy_common_option(&c->servers, option);

	lb_node_number(c->node, option, o ? lb_stmt_number(o->s, o->value) : fallback)->from =
		o ? o->s : c->node->from;
}

/*
 * A whole check may take `inter`. With `timeout check`, that is the limit for the answer, and the
 * connect has the shorter one of `inter` and `timeout connect`.
 */
static void check_timing(struct check *c)
{
	uint64_t inter = check_time(c, "inter", "interval_ms", 2 * LB_SECOND), answer, connect;
	const struct lb_stmt *s = lb_haproxy_timeout(c->use->backend, "check", &answer);
	bool talks = lb_node_get(c->node, "tls") || lb_node_get(c->node, "protocol") || c->step;

	check_time(c, "fastinter", "fast_interval_ms", inter);
	check_time(c, "downinter", "down_interval_ms", 0);
	lb_haproxy_timeout(c->use->backend, "connect", &connect);
	if (!s || !talks)
		answer = s && connect && connect < inter ? connect : inter;
	lb_shared_limit(c->node, "timeout_ms", s, answer, LB_HOUR);
	check_count(c, "fall", 3);
	check_count(c, "rise", 2);
	check_time(c, "slowstart", "slow_start_ms", 0);
}

void lb_haproxy_check(struct lb_node *pool, const struct lb_haproxy_use *use,
		      const struct lb_array *servers)
{
	struct check c = {
		.pool = pool, .use = use, .option = lb_stmt_setting(use->backend, PROTOCOLS)};
	const struct lb_stmt *rules = lb_stmt_find(use->backend, "tcp-check|http-check");

	for (size_t i = 0; i < servers->count; i++)
		if (lb_haproxy_server_option(servers->at[i], "check"))
			lb_job_push(pool->from->job, &c.servers, servers->at[i]);
	if (!c.servers.count) {
		if (rules || (c.option && c.option->parent == use->backend))
			lb_remark_note(c.option ?: rules,
				       "this check is left out: no server has `check`");
		return;
	}
	for (size_t i = 0; i < servers->count; i++) {
		const struct lb_haproxy_server *server = servers->at[i];

		if (!lb_haproxy_server_option(server, "check"))
			lb_node_word(server->node, "check.enabled", "false");
	}
	if (rules && !lb_stmt_is(c.option, lb_stmt_is(rules, "tcp-check") ? "option tcp-check"
									  : "option httpchk"))
		lb_remark_note(
			rules,
			"these rules are left out: HAProxy ignores them without their `option`");
	c.node = lb_node_map(pool, "health_check");
	c.node->from = c.option ?: ((struct lb_haproxy_server *)c.servers.at[0])->s;
	if (c.option)
		check_dialogue(&c, c.option);
	check_transport(&c);
	check_timing(&c);
}
