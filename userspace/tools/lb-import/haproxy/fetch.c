/* SPDX-License-Identifier: MIT */
/* Turns one test of an ACL, a sample fetch with its patterns, into conditions of a route. */
#include <string.h>

#include "base/cleanup.h"
#include "tools/lb-import/haproxy/routing.h"
#include "tools/lb-import/patterns.h"

#define BYTES_MAX    256u /* of one entry of `first_bytes` */
#define BYTES_AT_MAX 1024u
#define HAS_DATA     (LB_WHEN_TLS | LB_WHEN_OTHER)
#define HTTP_METHODS                                                                     \
	"GET|HEAD|POST|PUT|DELETE|CONNECT|OPTIONS|TRACE|PATCH|PROPFIND|PROPPATCH|MKCOL|" \
	"COPY|MOVE|LOCK|UNLOCK"

struct fetch {
	const struct lb_stmt *s;
	const struct lb_haproxy_arrival *arrival;
	const char *name, *arguments, *converters, *method;
	struct lb_array values;
	bool any_case;
};

static struct fetch fetch_parse(const struct lb_haproxy_test *t)
{
	struct fetch f = {t->s, .arguments = "", .method = t->method, .any_case = t->any_case};
	const char *at = t->fetch + strcspn(t->fetch, "(,");

	f.name = lb_job_copy(t->s->job, t->fetch, (size_t)(at - t->fetch));
	if (*at == '(') {
		f.arguments = lb_job_copy(t->s->job, at + 1, strcspn(at + 1, ")"));
		at = strchrnul(at, ')');
		at += *at == ')';
	}
	f.converters = at;
	if (!f.method[0] && lb_word_among(f.name, "ssl_fc_sni_end|ssl_fc_sni_reg"))
		f.method = f.name + strlen("ssl_fc_sni_");
	for (size_t i = 0; i < t->values.count; i++)
		lb_job_push(t->s->job, &f.values, t->values.at[i]);
	return f;
}

static const struct lb_choice *fetch_sends(const struct fetch *f, unsigned int kinds)
{
	return lb_choice_test(f->s, lb_when_sends(kinds));
}

/* Whether the handshake or the data of the client, as <f> reads them, can be seen in a route. */
static bool fetch_sees_hello(const struct fetch *f)
{
	return !lb_haproxy_ends_tls(f->arrival);
}

static bool fetch_sees_data(const struct fetch *f)
{
	return !f->arrival->link || !lb_haproxy_ends_tls(f->arrival);
}

/* A number, or a version like 3.1 as HAProxy counts it. <fallback> stands for an empty text. */
static uint64_t fetch_number(const char **at, uint64_t fallback, bool is_version)
{
	uint64_t n, minor = 0;

	if (!lb_word_digits(at, &n))
		return fallback;
	if (is_version && **at == '.' && ++*at)
		lb_word_digits(at, &minor);
	return is_version ? (n << 16) + minor : n;
}

/* Whether <number> is among values like "80", "8000:8010" or "gt", "1023". */
static bool fetch_has_number(const struct fetch *f, uint64_t number)
{
	bool is_version = strstr(f->name, "ssl_ver");
	const char *relation = "eq";

	lb_job_spend(f->s->job, 8 * f->values.count);
	for (size_t i = 0; i < f->values.count; i++) {
		const char *at = f->values.at[i];
		uint64_t low, high;

		if (lb_word_among(at, "eq|ge|gt|le|lt")) {
			relation = at;
			continue;
		}
		high = low = fetch_number(&at, 0, is_version);
		if (*at++)
			high = fetch_number(&at, UINT64_MAX, is_version);
		if ((strchr(relation, 'e') && number >= low && number <= high) ||
		    (relation[0] == 'g' && number > low) || (relation[0] == 'l' && number < low))
			return true;
	}
	return !strcmp(f->method, "found") || (!strcmp(f->method, "bool") && number);
}

/* Whether the test gives one answer for all numbers from <first> to <last>. */
static bool fetch_is_even(const struct fetch *f, uint64_t first, uint64_t last)
{
	for (uint64_t n = first + 1; n <= last; n++)
		if (fetch_has_number(f, n) != fetch_has_number(f, first))
			return false;
	return true;
}

static bool fetch_add_pattern(const struct fetch *f, const char *value, struct lb_array *patterns)
{
	bool is_domain = !strcmp(f->method, "dom");
	struct lb_job *job = f->s->job;
	size_t size;

	if (!strcmp(f->method, "reg"))
		return lb_patterns_of_regex(f->s, value, patterns);
	if (!lb_word_among(f->method, "|str|beg|end|sub|dom"))
		return false;
	value += is_domain ? strspn(value, ".") : 0;
	size = strlen(value);
	while (is_domain && size && value[size - 1] == '.')
		size--;
	if (strchr(value, '*')) {
		lb_remark_note(f->s, "%.80s is left out: for HAProxy the star is no wildcard",
			       value);
		return true;
	}
	for (int i = 0; i < (is_domain ? 4 : 1); i++)
		lb_job_push(job, patterns,
			    lb_job_print(job, "%s%.*s%s",
					 i & 1                                 ? "**."
					 : lb_word_among(f->method, "end|sub") ? "**"
									       : "",
					 (int)size, value,
					 i & 2                                 ? ".**"
					 : lb_word_among(f->method, "beg|sub") ? "**"
									       : ""));
	return size;
}

static bool fetch_patterns(const struct fetch *f, struct lb_array *patterns)
{
	if (!strcmp(f->method, "found") || !strcmp(f->name, "ssl_fc_has_sni")) {
		lb_job_push(f->s->job, patterns, LB_PATTERN_ANY);
		return true;
	}
	for (size_t i = 0; i < f->values.count; i++) {
		struct lb_array own = {0};

		if (!fetch_add_pattern(f, f->values.at[i], &own))
			return false;
		for (size_t j = 0; j < own.count; j++)
			lb_job_push(f->s->job, patterns, own.at[j]);
	}
	return true;
}

/* The name or the protocols, of a ClientHello that passes through or of HAProxy's handshake. */
static const struct lb_choice *fetch_hello(const struct fetch *f)
{
	bool is_agreed = lb_word_after(f->name, "ssl_fc"), is_name = strstr(f->name, "sni");
	struct lb_when m = lb_when_sends(is_agreed ? LB_WHEN_SENDS_ANY : LB_WHEN_TLS);
	struct lb_array patterns = {0}, *list = is_name ? &m.names : &m.alpn;

	if (is_agreed && !lb_haproxy_ends_tls(f->arrival))
		return lb_choice_truth(f->s, false);
	if ((!is_agreed && !fetch_sees_hello(f)) || !fetch_patterns(f, &patterns))
		return NULL;
	for (size_t i = 0; i < patterns.count; i++) {
		const char *pattern = patterns.at[i], *lower = lb_pattern_lower(f->s->job, pattern);

		if (!is_name && strchr(pattern, '*'))
			return NULL;
		if (is_name && !lb_pattern_fits_names(f->s, pattern))
			continue;
		if (!pattern[0] || (f->converters[0] && !f->any_case && strcmp(lower, pattern)))
			continue;
		/* The daemon compares protocols exactly, and clients write them in lower case. */
		lb_job_push(f->s->job, list,
			    f->any_case ? lower
			    : is_name   ? lb_pattern_exact_case(f->s, pattern)
					: pattern);
	}
	m.alpn_is_agreed = is_agreed && !is_name;
	return list->count ? lb_choice_test(f->s, m) : lb_choice_truth(f->s, false);
}

static const struct lb_choice *fetch_hello_type(const struct fetch *f)
{
	return fetch_sees_hello(f) ? fetch_sends(f, fetch_has_number(f, 1) ? LB_WHEN_TLS : 0)
				   : NULL;
}

/* The version in the ClientHello, which is 3.3 for TLS 1.2 and 1.3. */
static const struct lb_choice *fetch_version(const struct fetch *f)
{
	if (!fetch_sees_hello(f) || !fetch_is_even(f, 0x30001, 0x30003))
		return NULL;
	return fetch_sends(f, fetch_has_number(f, 0x30003) ? LB_WHEN_TLS : 0);
}

static const struct lb_choice *fetch_length(const struct fetch *f)
{
	if (!fetch_sees_data(f) || !fetch_is_even(f, 1, 16384))
		return NULL;
	return fetch_sends(f, (fetch_has_number(f, 0) ? LB_WHEN_NOTHING : 0) |
				      (fetch_has_number(f, 1) ? HAS_DATA : 0));
}

static const char *fetch_hex(struct lb_job *job, const char *text)
{
	struct lb_buffer b = {.job = job};

	for (; *text; text++) {
		unsigned char byte = (unsigned char)*text;

		if (byte == LB_MARK && text[1])
			byte = (unsigned char)(*++text - '0');
		lb_buffer_put(&b, lb_job_print(job, "%02x", byte));
	}
	return lb_buffer_take(&b);
}

/* The bytes of <value> in hexadecimal, or NULL. *is_whole: they must fill the sample. */
static const char *fetch_bytes_of(const struct fetch *f, const char *value, bool *is_whole)
{
	bool is_text = lb_word_among(f->method, "str|beg|reg");
	struct lb_array patterns = {0};

	*is_whole = !lb_word_among(f->method, "beg|reg");
	if (f->converters[0] ? lb_word_among(f->method, "|str|beg")
			     : lb_word_among(f->method, "|bin")) {
		/* The converter `hex` writes capitals. */
		if (strlen(value) % 2 || value[strspn(value, "0123456789abcdefABCDEF")] ||
		    (f->converters[0] && !f->any_case && strpbrk(value, "abcdef")))
			return NULL;
		return lb_pattern_lower(f->s->job, value);
	}
	if (!is_text || f->converters[0] || f->any_case)
		return NULL;
	if (strcmp(f->method, "reg"))
		return fetch_hex(f->s->job, value);
	if (!lb_patterns_of_regex(f->s, value, &patterns) || patterns.count != 1)
		return NULL;
	value = patterns.at[0];
	*is_whole = !strchr(value, '*');
	return fetch_hex(f->s->job, lb_job_copy(f->s->job, value, strcspn(value, "*")));
}

static void fetch_add_bytes(struct lb_job *job, struct lb_when *m, const char *hex)
{
	if (m->bytes_at || lb_word_after(hex, "16"))
		m->never_sends = LB_WHEN_NOTHING;
	lb_job_push(job, &m->bytes, lb_job_print(job, "%s**", hex));
}

static const struct lb_choice *fetch_payload(const struct fetch *f)
{
	struct lb_when m = lb_when_sends(LB_WHEN_OTHER);
	const char *at = f->arguments;
	uint64_t offset, size; /* 0: all that has arrived */

	if (!fetch_sees_data(f) || !lb_word_digits(&at, &offset) || *at++ != ',' ||
	    !lb_word_digits(&at, &size) || offset > BYTES_AT_MAX || !f->values.count)
		return NULL;
	m.bytes_at = (size_t)offset;
	for (size_t i = 0; i < f->values.count; i++) {
		bool is_whole;
		const char *hex = fetch_bytes_of(f, f->values.at[i], &is_whole);
		size_t count = hex ? strlen(hex) / 2 : 0;

		if (!count || count > BYTES_MAX || (is_whole && !size))
			return NULL;
		if (is_whole ? count == size : !size || count <= size)
			fetch_add_bytes(f->s->job, &m, hex);
		else
			lb_remark_note(f->s, "%.60s is left out: it does not fit into `%s(%s)`",
				       (char *)f->values.at[i], f->name, f->arguments);
	}
	return m.bytes.count ? lb_choice_test(f->s, m) : lb_choice_truth(f->s, false);
}

static const struct lb_choice *fetch_http(const struct fetch *f)
{
	struct lb_array methods = lb_word_split(f->s->job, HTTP_METHODS, "|");
	struct lb_when m = lb_when_sends(LB_WHEN_OTHER);

	if (!fetch_sees_data(f) || f->values.count)
		return NULL;
	for (size_t i = 0; i < methods.count; i++)
		fetch_add_bytes(
			f->s->job, &m,
			lb_job_print(f->s->job, "%s20", fetch_hex(f->s->job, methods.at[i])));
	lb_remark_routing(f->s, "a client now counts as HTTP if it begins with one of the methods "
				"in `first_bytes`; HAProxy reads the whole request");
	return lb_choice_test(f->s, m);
}

/* HAProxy looks an IPv4 address up as ::ffff:A.B.C.D too, so a network like ::/8 has them all. */
static bool fetch_addresses(const struct fetch *f, struct lb_clients *set)
{
	struct lb_job *job = f->s->job;
	struct lb_clients around_mapped = {0};

	for (size_t i = 0; i < f->values.count; i++)
		if (!lb_clients_add(job, set,
				    strcmp(f->values.at[i], "localhost") ? f->values.at[i]
									 : "127.0.0.1"))
			return false;
	lb_clients_add(job, &around_mapped, "::fffe:0:0/95");
	if (lb_clients_cover(job, lb_clients_tidy(job, *set), around_mapped))
		lb_clients_add(job, set, "0.0.0.0/0");
	return lb_word_among(f->method, "|ip");
}

static const struct lb_choice *fetch_source(const struct fetch *f)
{
	struct lb_clients set = {0};

	/* A client on a unix socket has no address, unless a header names one. */
	if (f->arrival->link && !lb_stmt_search(f->arrival->bind, 2, "accept-proxy"))
		return NULL;
	return fetch_addresses(f, &set) ? lb_choice_test(f->s, lb_when_clients(f->s->job, set))
					: NULL;
}

static const struct lb_choice *fetch_destination(const struct fetch *f)
{
	const struct lb_haproxy_arrival *a = f->arrival;
	struct lb_clients set = {0}, own = {0};
	struct lb_job *job = f->s->job;
	bool is_port = !strcmp(f->name, "dst_port");

	if (is_port ? !a->port
		    : !a->host || !lb_clients_add(job, &own, a->host) || !fetch_addresses(f, &set))
		return NULL;
	if (a->has_header)
		lb_remark_routing(f->s, "`%s` is now that of the listener, not of the PROXY header",
				  f->name);
	return lb_choice_truth(f->s,
			       is_port ? fetch_has_number(f, a->port)
				       : lb_clients_cover(job, lb_clients_tidy(job, set), own));
}

bool lb_haproxy_is_up(const struct lb_stmt *s, const struct lb_array *servers,
		      const struct lb_haproxy_arrival *arrival)
{
	bool is_up = false, can_fail = true;

	for (size_t i = 0; i < servers->count; i++) {
		const struct lb_haproxy_server *server = servers->at[i];

		if ((!s->is_block && server->s != s) || lb_haproxy_server_is_disabled(server))
			continue;
		is_up = true;
		can_fail &= lb_haproxy_server_option(server, "check|track") != NULL;
	}
	/* A client that the server refuses gets another one too. */
	can_fail |= arrival->watched && !s->is_block && lb_haproxy_option(s->parent, "redispatch");
	if (is_up && can_fail && arrival->watched)
		lb_job_push(s->job, arrival->watched, s);
	return is_up && s != arrival->down;
}

/* `nbsrv`, where it only asks whether any server is up; `srv_is_up` for the only server. */
static const struct lb_choice *fetch_servers(const struct fetch *f)
{
	const char *name = lb_job_copy(f->s->job, f->arguments, strcspn(f->arguments, "/"));
	const struct lb_stmt *backend =
		name[0] ? lb_stmt_named(f->s->parent->parent, "backend|listen", name)
			: f->s->parent;
	struct lb_array servers = backend ? lb_haproxy_servers(backend) : (struct lb_array){0};
	size_t count = servers.count;

	if (!count || lb_stmt_find(backend, "server-template"))
		return NULL;
	if (!strcmp(f->name, "srv_is_up"))
		return count == 1 && !f->values.count
			       ? lb_choice_truth(f->s,
						 lb_haproxy_is_up(backend, &servers, f->arrival))
			       : NULL;
	if (!fetch_is_even(f, 1, count))
		return NULL;
	return lb_choice_truth(
		f->s, fetch_has_number(f, lb_haproxy_is_up(backend, &servers, f->arrival)));
}

/* `wait_end` holds at the latest when the rules are evaluated for the last time. */
static const struct lb_choice *fetch_constant(const struct fetch *f)
{
	if (f->values.count)
		return NULL;
	return lb_choice_truth(f->s, strcmp(f->name, "ssl_fc") ? strcmp(f->name, "always_false")
							       : lb_haproxy_ends_tls(f->arrival));
}

bool lb_haproxy_read_patterns(const struct lb_stmt *s, const char *path, struct lb_array *lines)
{
	struct lb_array sources =
		lb_source_include(s, NULL, lb_haproxy_path(s, "", lb_stmt_fixed(s, path)));
	struct lb_array all;

	if (!sources.count)
		return false;
	lb_source_report_empty(s, sources.at[0]);
	all = lb_word_split(s->job, ((struct lb_source *)sources.at[0])->text_with_cr, "\n");
	for (size_t i = 0; i < all.count; i++) {
		struct lb_array *words = lb_job_new(s->job, struct lb_array);

		*strchrnul(all.at[i], '\r') = '\0';
		*words = lb_word_split(s->job, all.at[i], " \t");
		if (words->count && *(char *)words->at[0] != '#')
			lb_job_push(s->job, lines, words);
	}
	lb_remark_note(s, "the output has the present entries of %s, not the file", path);
	return true;
}

const struct lb_choice *lb_haproxy_test(const struct lb_haproxy_test *test,
					const struct lb_haproxy_arrival *arrival)
{
	static const struct {
		const char *names, *converters;
		const struct lb_choice *(*read)(const struct fetch *f);
	} fetches[] = {
		{"req.ssl_sni|req_ssl_sni|req.ssl_alpn|ssl_fc_sni|ssl_fc_sni_end|ssl_fc_sni_reg|"
		 "ssl_fc_has_sni|ssl_fc_alpn",
		 "|,lower", fetch_hello},
		{"req.ssl_hello_type|req_ssl_hello_type", "|", fetch_hello_type},
		{"req.ssl_ver|req_ssl_ver", "|", fetch_version},
		{"req.len|req_len", "|", fetch_length},
		{"req.payload|payload", "|,hex", fetch_payload},
		{"req.proto_http|req_proto_http", "|", fetch_http},
		{"src", "|", fetch_source},
		{"dst|dst_port", "|", fetch_destination},
		{"nbsrv|srv_is_up", "|", fetch_servers},
		{"always_true|always_false|wait_end|ssl_fc", "|", fetch_constant},
	};
	struct fetch f = fetch_parse(test);
	struct lb_array lines = {0};

	f.arrival = arrival;
	for (size_t i = 0; i < LB_ARRAY_SIZE(fetches); i++) {
		if (!lb_word_among(f.name, fetches[i].names) ||
		    !lb_word_among(f.converters, fetches[i].converters))
			continue;
		for (size_t j = 0; j < test->files.count; j++)
			if (!lb_haproxy_read_patterns(f.s, test->files.at[j], &lines))
				return NULL;
		for (size_t j = 0; j < lines.count; j++)
			lb_job_push(f.s->job, &f.values, ((struct lb_array *)lines.at[j])->at[0]);
		/* cppcheck-suppress returnDanglingLifetime ; the result is memory of the job */
		return fetches[i].read(&f);
	}
	return NULL;
}

bool lb_haproxy_test_waits(const struct lb_haproxy_test *test)
{
	struct fetch f = fetch_parse(test);

	if (lb_word_among(f.name, "req.len|req_len"))
		return !fetch_has_number(&f, 0);
	return lb_word_among(f.name, "req.*|req_*|payload*|wait_end");
}
