/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/haproxy/tls.h"

#include <string.h>
#include <unistd.h>

#define BIND_CARRIED                                                                 \
	"ssl|crt|crt-list|ca-file|crl-file|verify|alpn|ciphers|ciphersuites|curves|" \
	"ssl-min-ver|no-tls-tickets"
#define BIND_HARMLESS \
	"allow-0rtt|prefer-client-ciphers|no-sslv3|no-tlsv10|no-tlsv11|no-ca-names|npn|ecdhe"
/* In `ssl-default-bind-options`, with the values of options. */
#define GLOBAL_KNOWN BIND_HARMLESS "|ssl-min-ver|no-tlsv12|force-tlsv13|no-tls-tickets|TLSv*|SSLv*"

#define SERVER_CARRIED  "ssl|no-ssl|verify|verifyhost|sni|ca-file|crl-file|crt"
#define SERVER_HARMLESS "allow-0rtt|ssl-reuse|tls-tickets|no-*|ciphers|ciphersuites|curves"

/* The value of the option <name>, or "". Of several, the last one holds. */
static const char *bind_value(const struct lb_stmt *s, const char *name)
{
	struct lb_array options = lb_haproxy_bind_read_options(s);

	for (size_t i = options.count; i--;) {
		const struct lb_haproxy_option *o = options.at[i];

		if (!strcmp(o->name, name))
			return o->value;
	}
	return "";
}

static void bind_account(const struct lb_stmt *s)
{
	struct lb_array options = lb_haproxy_bind_read_options(s);

	for (size_t i = 0; i < options.count; i++) {
		const char *name = ((struct lb_haproxy_option *)options.at[i])->name;

		if (lb_word_among(name, BIND_HARMLESS))
			lb_remark_skip(s, name);
		else if (lb_word_among(name, LB_HAPROXY_TLS_OF_BIND) &&
			 !lb_word_among(name, BIND_CARRIED))
			lb_remark_differs(
				s, "the option `%.60s` has no counterpart and is left out", name);
	}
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

void lb_haproxy_bind_tls(struct lb_node *rule, const struct lb_stmt *s)
{
	const char *verify = bind_value(s, "verify"), *crl = bind_value(s, "crl-file");
	struct lb_node *tls = lb_node_map(rule, "tls");

	tls->from = s;
	bind_account(s);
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

/* We speak TLS 1.2 and 1.3, and an option that asks for just that changes nothing. */
static bool server_is_harmless(const struct lb_haproxy_option *o)
{
	if (lb_word_among(o->name, "ssl-min-ver|ssl-max-ver"))
		return !strcmp(o->value, strstr(o->name, "min") ? "TLSv1.2" : "TLSv1.3");
	return lb_word_among(o->name, SERVER_HARMLESS) &&
	       !lb_word_among(o->name, "no-tlsv12|no-tlsv13");
}

static void server_account(const struct lb_haproxy_option *o)
{
	if (!lb_word_among(o->name, LB_HAPROXY_TLS_OF_SERVER) ||
	    lb_word_among(o->name, SERVER_CARRIED))
		return;
	if (server_is_harmless(o))
		lb_remark_skip(o->s, o->name);
	else
		lb_remark_differs(o->s, "the option `%.60s` has no counterpart and is left out",
				  o->name);
}

/* The name that the certificate of <server> must have, or NULL. */
static const char *server_tls_name(const struct lb_haproxy_server *server, bool for_check)
{
	const struct lb_haproxy_option *host = lb_haproxy_server_option(server, "verifyhost");
	const struct lb_haproxy_option *sni =
		lb_haproxy_server_option(server, for_check ? "check-sni" : "sni");
	const char *fixed = sni ? lb_word_after(sni->value, "str(") : NULL;

	if (sni && for_check)
		return sni->value;
	if (fixed)
		return lb_job_copy(sni->s->job, fixed, strcspn(fixed, ")"));
	if (sni)
		lb_remark_differs(sni->s, "`sni` must be a fixed name, as in str(example.org)");
	return host ? host->value : NULL;
}

void lb_haproxy_server_tls(struct lb_node *pool, const char *path, const struct lb_array *servers,
			   const struct lb_stmt *from)
{
	const struct lb_haproxy_option *verify = lb_haproxy_common_option(servers, "verify");
	const struct lb_haproxy_option *ca = lb_haproxy_common_option(servers, "ca-file");
	const struct lb_haproxy_option *crl = lb_haproxy_common_option(servers, "crl-file");
	const struct lb_haproxy_option *crt = lb_haproxy_common_option(servers, "crt");
	const char *mode = lb_stmt_word(lb_haproxy_global(from, "ssl-server-verify"), 1);
	const struct lb_stmt *options = lb_haproxy_global(from, "ssl-default-server-options");
	bool verifies = strcmp(verify ? verify->value : mode, "none");
	bool for_check = strcmp(path, "backend_tls");
	struct lb_node *tls = lb_node_map(pool, path);

	tls->from = from;
	for (size_t i = 1; options && i < options->words.count; i++) {
		struct lb_haproxy_option o = {options, lb_stmt_word(options, i), ""};

		if (!lb_word_among(o.name, LB_HAPROXY_TLS_FLAGS))
			o.value = lb_stmt_word(options, ++i);
		server_account(&o);
	}
	if (!verifies)
		lb_node_word(tls, "ignore_verify", "true");
	if (verifies && ca && strcmp(ca->value, "@system-ca"))
		lb_node_text(tls, "ca", lb_haproxy_path(from, "ca-base", ca->value));
	if (verifies && crl)
		lb_node_text(tls, "crl", lb_haproxy_path(from, "ca-base", crl->value));
	if (crt)
		lb_node_text(tls, "client_cert", lb_haproxy_path(from, "crt-base", crt->value));
	if (!tls->count)
		lb_node_word(tls, "enabled", "true");
	for (size_t i = 0; i < servers->count; i++) {
		const struct lb_haproxy_server *server = servers->at[i];
		const char *name = server_tls_name(server, for_check);

		for (size_t k = 0; k < server->options.count; k++)
			server_account(server->options.at[k]);
		if (name)
			lb_node_text(server->node, for_check ? "check.tls_name" : "tls_name", name);
		else if (verifies)
			lb_remark_differs(server->s,
					  "the certificate must now have the server's host "
					  "or address too; `tls_name` sets another");
	}
}
