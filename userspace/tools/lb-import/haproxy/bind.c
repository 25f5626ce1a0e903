/* SPDX-License-Identifier: MIT */
/* Translates HAProxy's `bind`: addresses, TLS and the PROXY header. */
#include <string.h>
#include <unistd.h>

#include "tools/lb-import/haproxy/haproxy.h"

#define FLAGS                                                                                \
	"ssl|accept-proxy|v4v6|v6only|transparent|tfo|defer-accept|strict-sni|no-*|force-*|" \
	"allow-0rtt|prefer-client-ciphers|generate-certificates|disabled"
#define CARRIED                                                                           \
	"ssl|accept-proxy|v4v6|v6only|crt|crt-list|ca-file|crl-file|verify|alpn|ciphers|" \
	"ciphersuites|curves|ssl-min-ver|no-tls-tickets"
#define HARMLESS                                                                              \
	"name|id|guid-prefix|process|thread|shards|nice|backlog|tfo|defer-accept|allow-0rtt|" \
	"prefer-client-ciphers|no-sslv3|no-tlsv10|no-tlsv11|no-ca-names|npn|ecdhe"

/* In `ssl-default-bind-options`, with the values of options. */
#define GLOBAL_KNOWN HARMLESS "|ssl-min-ver|no-tlsv12|force-tlsv13|no-tls-tickets|TLSv*|SSLv*"

static size_t bind_first_option(const struct lb_stmt *s)
{
	return s->is_block ? 3 : 2; /* old files have an address in `listen NAME ADDRESS` */
}

/* The value of the option <name>, or "". Of several, the last one holds. */
static const char *bind_value(const struct lb_stmt *s, const char *name)
{
	const char *value = "";

	lb_job_spend(s->job, 64 * s->words.count);
	for (size_t i = bind_first_option(s); i < s->words.count; i++) {
		const char *option = lb_stmt_word(s, i);

		if (!strcmp(option, name))
			value = lb_stmt_word(s, i + 1);
		i += lb_word_among(option, CARRIED "|" HARMLESS) && !lb_word_among(option, FLAGS);
	}
	return value;
}

/* The options that change what a rule does. */
static const char *bind_kind(const struct lb_stmt *s)
{
	struct lb_buffer kind = {.job = s->job};

	for (size_t i = bind_first_option(s); i < s->words.count; i++) {
		const char *name = lb_stmt_word(s, i);
		const char *value = lb_word_among(name, FLAGS) ? "" : lb_stmt_word(s, ++i);

		if (lb_word_among(name, HARMLESS))
			lb_remark_skip(s, name);
		else if (!strcmp(name, "transparent"))
			lb_remark_note(s, "an address that this host lacks needs the sysctl "
					  "ip_nonlocal_bind");
		else if (!lb_word_among(name, CARRIED))
			lb_remark_differs(
				s, "the option `%.60s` has no counterpart and is left out", name);
		else if (!lb_word_among(name, "v4v6|v6only"))
			lb_buffer_put(&kind, lb_job_print(s->job, "%s %s ", name, value));
	}
	return lb_buffer_take(&kind);
}

static void bind_add(struct lb_array *binds, const struct lb_stmt *s)
{
	struct lb_array addresses =
		lb_word_split(s->job, lb_stmt_word(s, bind_first_option(s) - 1), ",");
	const char *kind = bind_kind(s);

	for (size_t i = 0; i < addresses.count; i++) {
		struct lb_haproxy_bind *bind = lb_job_new(s->job, struct lb_haproxy_bind);
		uint64_t first = 0, last = 0;
		const char *at;

		*bind = (struct lb_haproxy_bind){.s = s, .kind = kind};
		if (!lb_haproxy_address(s, addresses.at[i], &bind->address)) {
			lb_remark_differs(s,
					  "%.80s is left out: a rule listens only on IP addresses",
					  (char *)addresses.at[i]);
			continue;
		}
		at = bind->address.port;
		lb_word_digits(&at, &first);
		last = first;
		if (*at == '-') {
			at++;
			lb_word_digits(&at, &last);
		}
		if (!*at && first <= last && last <= UINT16_MAX) {
			bind->first_port = (uint16_t)first;
			bind->last_port = (uint16_t)last;
		}
		lb_job_push(s->job, binds, bind);
	}
}

struct lb_array lb_haproxy_binds(const struct lb_stmt *frontend)
{
	struct lb_array binds = {0};

	if (frontend->words.count > 2)
		bind_add(&binds, frontend);
	lb_stmt_each (s, frontend)
		if (lb_stmt_is(s, "bind"))
			bind_add(&binds, s);
	return binds;
}

void lb_haproxy_bind_listen(struct lb_node *rule, const struct lb_haproxy_bind *bind)
{
	const struct lb_haproxy_address *a = &bind->address;

	if (!a->port[0])
		lb_shared_set_address(rule, "listen[]", bind->s, a->host);
	else
		lb_shared_listen(rule, bind->s, a->host, a->port,
				 !lb_stmt_search(bind->s, 2, "v6only"));
}

static void bind_add_certificate(struct lb_node *tls, const struct lb_stmt *s, const char *path)
{
	const char *key = lb_job_print(s->job, "%s.key", path);
	struct lb_node *to = lb_node_get(tls, "cert") ? lb_node_map(tls, "certificates[]") : tls;

	lb_node_text(to, "cert", path);
	if (!s->job->isolated && !access(key, F_OK))
		lb_node_text(to, "key", key);
}

/* A folder stands for its files, in the order of their names. */
static void bind_add_certificates(struct lb_node *tls, const struct lb_stmt *s, const char *path)
{
	size_t size = strlen(path);
	bool folder = size && path[size - 1] == '/';
	struct lb_array files =
		lb_source_glob(s, lb_job_print(s->job, folder ? "%s*" : "%s/*", path));

	if (files.count)
		lb_remark_note(s, "the output has the present files of %s, not the folder", path);
	else if (folder)
		lb_remark_differs(s, "%s cannot be read: list its files in `tls.certificates`",
				  path);
	if (!files.count)
		bind_add_certificate(tls, s, path);
	for (size_t i = 0; i < files.count; i++)
		if (!lb_word_among(strrchr(files.at[i], '.') ?: "", ".key|.ocsp|.issuer|.sctl"))
			bind_add_certificate(tls, s, files.at[i]);
}

static void bind_add_list(struct lb_node *tls, const struct lb_stmt *s, const char *path)
{
	struct lb_array sources = lb_source_include(s, NULL, lb_stmt_fixed(s, path)), lines = {0};

	if (sources.count) {
		lines = lb_word_split(s->job, ((struct lb_source *)sources.at[0])->text, "\n");
		lb_remark_note(s, "the output has the present entries of %s, not the file", path);
	}
	for (size_t i = 0; i < lines.count; i++) {
		struct lb_array words = lb_word_split(s->job, lines.at[i], " \t");

		if (!words.count || *(char *)words.at[0] == '#')
			continue;
		bind_add_certificate(tls, s, lb_haproxy_path(s, "crt-base", words.at[0]));
		if (words.count > 1)
			lb_remark_differs(s,
					  "the options and names in %s are left out: a certificate "
					  "serves its own names",
					  path);
	}
}

/* The value of the option <name> of <s>, or else of the statement <fallback> in `global`. */
static const char *bind_setting(const struct lb_stmt *s, const char *name, const char *fallback)
{
	const char *value = bind_value(s, name);

	return value[0] ? value : lb_stmt_word(lb_haproxy_global(s, fallback), 1);
}

static void bind_tls_policy(struct lb_node *rule, struct lb_node *tls, const struct lb_stmt *s)
{
	const struct lb_stmt *options = lb_haproxy_global(s, "ssl-default-bind-options");
	const char *version = bind_value(s, "ssl-min-ver");
	const char *curves = bind_setting(s, "curves", "ssl-default-bind-curves");
	struct lb_array alpn = lb_word_split(s->job, bind_value(s, "alpn"), ",");

	for (size_t i = 1; options && i < options->words.count; i++)
		if (!lb_word_among(lb_stmt_word(options, i), GLOBAL_KNOWN))
			lb_remark_differs(options,
					  "the option `%.60s` has no counterpart and is left out",
					  lb_stmt_word(options, i));
	version = version[0] ? version : lb_haproxy_value(options, "ssl-min-ver");
	if (!strcmp(version, "TLSv1.3") || lb_stmt_search(options, 1, "no-tlsv12|force-tlsv13"))
		lb_node_text(tls, "min_version", "TLSv1.3");
	else if (version[0] && strcmp(version, "TLSv1.2"))
		lb_remark_differs(s, "clients need TLS 1.2 or later");
	lb_shared_ciphers(rule, bind_setting(s, "ciphers", "ssl-default-bind-ciphers"),
			  bind_setting(s, "ciphersuites", "ssl-default-bind-ciphersuites"));
	if (curves[0])
		lb_node_text(tls, "groups", curves);
	for (size_t i = 0; i < alpn.count; i++)
		lb_node_text(tls, "alpn[]", alpn.at[i]);
	if (lb_stmt_search(s, 2, "no-tls-tickets") || lb_stmt_search(options, 1, "no-tls-tickets"))
		lb_node_word(tls, "session_tickets", "false");
}

static void bind_tls(struct lb_node *rule, const struct lb_stmt *s)
{
	const char *verify = bind_value(s, "verify"), *crl = bind_value(s, "crl-file");
	struct lb_node *tls = lb_node_map(rule, "tls");

	tls->from = s;
	for (size_t i = 1; (i = lb_stmt_search(s, i + 1, "crt|crt-list"));)
		(!strcmp(lb_stmt_word(s, i), "crt") ? bind_add_certificates : bind_add_list)(
			tls, s, lb_haproxy_path(s, "crt-base", lb_stmt_word(s, i + 1)));
	bind_tls_policy(rule, tls, s);
	if (verify[0])
		verify = lb_stmt_choice(s, verify, "none|optional|required", strcmp);
	if (lb_word_among(verify, "optional|required")) {
		lb_node_text(tls, "client_ca",
			     lb_haproxy_path(s, "ca-base", bind_value(s, "ca-file")));
		if (crl[0])
			lb_node_text(tls, "client_crl", lb_haproxy_path(s, "ca-base", crl));
		if (!strcmp(verify, "optional"))
			lb_node_word(tls, "client_auth", "optional");
	}
	if (!tls->count)
		lb_node_word(tls, "enabled", "true");
}

void lb_haproxy_bind_options(struct lb_node *rule, const struct lb_haproxy_bind *bind)
{
	if (lb_stmt_search(bind->s, 2, "accept-proxy")) {
		lb_node_text(rule, "accept_proxy_protocol[]", "0.0.0.0/0");
		lb_node_text(rule, "accept_proxy_protocol[]", "::/0");
		if (lb_stmt_find(
			    bind->s->parent,
			    "tcp-request connection reject|tcp-request connection silent-drop"))
			lb_remark_differs(
				bind->s,
				"`tcp-request connection` now sees the address in the PROXY "
				"header; list the proxies in `accept_proxy_protocol`");
	}
	if (lb_stmt_search(bind->s, 2, "ssl"))
		bind_tls(rule, bind->s);
}
