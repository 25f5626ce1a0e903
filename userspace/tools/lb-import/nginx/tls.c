/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/nginx/tls.h"

#include <string.h>

#include "base/cleanup.h"
#include "tools/lb-import/files.h"
#include "tools/lb-import/nginx/nginx.h"
#include "tools/lb-import/tls_policy.h"

#define CIPHERS        "HIGH:!aNULL:!MD5" /* nginx's default for clients */
#define DEPTH_MAX      100
#define CACHE_BUILTIN  20480 /* sessions in a cache of OpenSSL */
#define CACHE_PER_MIB  4000
#define CACHE_SIZE_MAX 1000000

/* The directive <name> of one side: <side> is "" for clients, or "proxy_". */
static const struct lb_stmt *nginx_tls_setting(const struct lb_stmt *server, const char *side,
					       const char *name)
{
	return lb_stmt_setting(server, lb_job_print(server->job, "%s%s", side, name));
}

static bool nginx_tls_says(const struct lb_stmt *server, const char *name, const char *value)
{
	return !strcasecmp(lb_nginx_value(server, name), value);
}

/* Several directives in one block add up. 0: there is none. */
static unsigned int nginx_tls_versions(const struct lb_stmt *last)
{
	static const char *const words[] = {"TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"};
	unsigned int versions = 0;

	lb_stmt_each (s, last->parent)
		for (size_t i = 1; lb_stmt_is(s, lb_stmt_word(last, 0)) && i < s->words.count; i++)
			for (size_t n = 0; n < LB_ARRAY_SIZE(words); n++)
				versions |= strcasecmp(lb_stmt_word(s, i), words[n]) ? 0 : 1u << n;
	return versions;
}

static void nginx_tls_commands(struct lb_tls_policy *policy, const struct lb_stmt *last)
{
	lb_stmt_each (s, last ? last->parent : NULL) {
		const char *command = lb_stmt_word(s, 1), *value = lb_stmt_word(s, 2);

		if (!lb_stmt_is(s, lb_stmt_word(last, 0)))
			continue;
		if (!strcasecmp(command, "Ciphersuites"))
			policy->suites = value;
		else if (!strcasecmp(command, "CipherString"))
			policy->ciphers = value;
		else if (!strcasecmp(command, "Groups") || !strcasecmp(command, "Curves"))
			policy->groups = value;
		else if (!strcasecmp(command, "Options") &&
			 (!strcasecmp(value, "PrioritizeChaCha") || !strcasecmp(value, "KTLS")))
			lb_remark_skip(s, NULL);
		else
			lb_remark_differs(s, "%.40s has no counterpart and is left out", command);
	}
}

/*
 * By default nginx allows TLS 1.3 since 1.23.4, and TLS 1.0 and 1.1 until 1.27.2. The file does not
 * tell its version, so the result serves all that any of them has served.
 */
static void nginx_tls_policy(struct lb_node *tls, const struct lb_stmt *server, const char *side)
{
	const struct lb_stmt *versions = nginx_tls_setting(server, side, "ssl_protocols");
	const struct lb_stmt *ciphers = nginx_tls_setting(server, side, "ssl_ciphers");
	const char *groups = side[0] ? "" : lb_nginx_value(server, "ssl_ecdh_curve");
	struct lb_tls_policy policy = {
		.for_clients = !side[0],
		.ciphers = ciphers   ? lb_stmt_word(ciphers, 1)
			   : side[0] ? "DEFAULT"
				     : CIPHERS,
		.suites = "",
		.groups = strcmp(groups, "auto") ? groups : "",
	};

	nginx_tls_commands(&policy, nginx_tls_setting(server, side, "ssl_conf_command"));
	if (versions)
		policy.versions = nginx_tls_versions(versions);
	else if (policy.for_clients && !strstr(policy.ciphers, "@SECLEVEL=0"))
		policy.versions = LB_TLS_MODERN_VERSIONS;
	else
		policy.versions = LB_TLS_ALL_VERSIONS;
	lb_tls_policy_write(tls, versions ?: server, &policy);
}

static void nginx_tls_depth(struct lb_node *tls, const struct lb_stmt *server, const char *side)
{
	const struct lb_stmt *s = nginx_tls_setting(server, side, "ssl_verify_depth");
	uint64_t depth = s ? lb_stmt_number(s, lb_stmt_word(s, 1)) : 1;

	if (depth < DEPTH_MAX)
		lb_node_number(tls, "verify_depth", depth);
}

/* Sets <path> to the certificate or key that <s> names, unless <s> is NULL. */
static void nginx_tls_file(struct lb_node *map, const char *path, const struct lb_stmt *s)
{
	if (lb_word_among(lb_stmt_word(s, 1), "data:*|engine:*|store:*")) {
		lb_remark_outage(s, "it must name a file");
		lb_node_text(map, path, ""); /* the value may be a key, which must not be copied */
	} else {
		lb_nginx_set_file(map, path, s);
	}
}

static void nginx_tls_check_authorities(const struct lb_node *file)
{
	lb_files_check_authorities(file->from, file->text);
}

/* --- clients ---------------------------------------------------------------------------------- */

static struct lb_array nginx_tls_all(const struct lb_stmt *server, const char *name)
{
	const struct lb_stmt *holder = lb_stmt_holder(server, name);
	struct lb_array all = {0};

	lb_stmt_each (s, holder)
		if (lb_stmt_is(s, name))
			lb_job_push(s->job, &all, s);
	return all;
}

/*
 * The n-th certificate belongs to the n-th key. nginx selects among several by the type of key
 * alone. Of two with one type it takes the last, and we the first, so their order is reversed.
 */
static void nginx_tls_certificates(struct lb_node *tls, const struct lb_stmt *server)
{
	struct lb_array certificates = nginx_tls_all(server, "ssl_certificate");
	struct lb_array keys = nginx_tls_all(server, "ssl_certificate_key");

	for (size_t i = certificates.count; i--;) {
		struct lb_node *to =
			certificates.count > 1 ? lb_node_map(tls, "certificates[]") : tls;

		nginx_tls_file(to, "cert", certificates.at[i]);
		nginx_tls_file(to, "key", i < keys.count ? keys.at[i] : NULL);
		if (to != tls)
			lb_node_text(to, "names[]", "*");
	}
}

/* The number of sessions in "builtin", "builtin:COUNT" or "shared:NAME:BYTES". Others have 0. */
static uint64_t nginx_tls_cache_size(const char *word)
{
	const char *at = strrchr(word, ':');
	uint64_t n;

	if (!strcmp(word, "builtin"))
		return CACHE_BUILTIN;
	if (!at++ || !lb_word_digits(&at, &n))
		return 0;
	if (lb_word_after(word, "builtin"))
		return n;
	return n * CACHE_PER_MIB >> (lb_word_among(at, "m|M")   ? 0
				     : lb_word_among(at, "k|K") ? 10
								: 20);
}

static void nginx_tls_sessions(struct lb_node *tls, const struct lb_stmt *server)
{
	const struct lb_stmt *cache = lb_stmt_setting(server, "ssl_session_cache");
	const struct lb_stmt *key = lb_stmt_setting(server, "ssl_session_ticket_key");
	const struct lb_stmt *lifetime = lb_stmt_setting(server, "ssl_session_timeout");
	uint64_t ms = lifetime ? lb_nginx_time(lifetime, lb_stmt_word(lifetime, 1)) : 5 * LB_MINUTE;
	uint64_t size = 0;

	for (size_t i = 1; cache && i < cache->words.count && size < CACHE_SIZE_MAX; i++)
		size += nginx_tls_cache_size(lb_stmt_word(cache, i));
	if (size)
		lb_node_number(tls, "session_cache", size < CACHE_SIZE_MAX ? size : CACHE_SIZE_MAX);
	if (nginx_tls_says(server, "ssl_session_tickets", "off"))
		lb_node_word(tls, "session_tickets", "false");
	else if (key)
		lb_remark_timing(key, "other hosts resume a session only with `share_tickets`");
	lb_tls_policy_set_lifetime(tls, lifetime, ms);
}

static void nginx_tls_clients(struct lb_node *tls, const struct lb_stmt *server)
{
	const struct lb_stmt *verify = lb_stmt_setting(server, "ssl_verify_client");
	const struct lb_stmt *named = lb_stmt_setting(server, "ssl_client_certificate");
	const struct lb_stmt *trusted = lb_stmt_setting(server, "ssl_trusted_certificate");

	if (lb_stmt_is(verify, "ssl_verify_client optional_no_ca"))
		lb_remark_differs(verify, "clients are no longer asked for a certificate");
	if (!lb_word_among(lb_stmt_word(verify, 1), "on|optional"))
		return;
	lb_node_text(tls, "client_ca", ""); /* without a file, the rule is refused */
	lb_nginx_set_file(tls, "client_ca", named ?: trusted);
	if (named && trusted && strcmp(lb_stmt_word(named, 1), lb_stmt_word(trusted, 1)))
		lb_remark_outage(trusted, "add its authorities to the file of `client_ca`");
	else
		nginx_tls_check_authorities(lb_node_get(tls, "client_ca"));
	lb_nginx_set_file(tls, "client_crl", lb_stmt_setting(server, "ssl_crl"));
	if (lb_stmt_is(verify, "ssl_verify_client optional"))
		lb_node_word(tls, "client_auth", "optional");
	nginx_tls_depth(tls, server, "");
}

void lb_nginx_tls(struct lb_node *rule, const struct lb_stmt *server)
{
	const struct lb_stmt *alpn = lb_stmt_setting(server, "ssl_alpn");
	struct lb_node *tls = lb_node_map(rule, "tls");

	nginx_tls_certificates(tls, server);
	nginx_tls_policy(tls, server, "");
	if (!nginx_tls_says(server, "ssl_prefer_server_ciphers", "on"))
		lb_node_word(tls, "prefer_client_ciphers", "true");
	lb_nginx_set_file(tls, "dhparam", lb_stmt_setting(server, "ssl_dhparam"));
	for (size_t i = 1; alpn && i < alpn->words.count; i++)
		lb_node_text(tls, "alpn[]", lb_stmt_word(alpn, i));
	nginx_tls_clients(tls, server);
	nginx_tls_sessions(tls, server);
	lb_nginx_set_time(rule, "timeouts.handshake_ms", server, "ssl_handshake_timeout",
			  LB_MINUTE);
}

/* --- backends --------------------------------------------------------------------------------- */

/* By default the name is the word behind `proxy_pass`, also if that is an upstream. */
static void nginx_tls_backend_name(struct lb_node *tls, const struct lb_stmt *server, bool verifies)
{
	const struct lb_stmt *s =
		lb_stmt_setting(server, "proxy_ssl_name") ?: lb_stmt_find(server, "proxy_pass");
	bool sends = lb_nginx_is_on(server, "proxy_ssl_server_name");
	const char *name = lb_stmt_word(s, 1);

	if (!sends)
		lb_node_word(tls, "send_name", "none");
	if (!s || (!sends && !verifies))
		return;
	if (!verifies && lb_word_among(name, "$ssl_server_name|${ssl_server_name}")) {
		lb_node_word(tls, "send_name", "client");
		return;
	}
	if (strchr(name, '$')) {
		lb_remark_outage(
			s, "the name for TLS cannot be a variable: it is each backend's host");
		return;
	}
	name = name[0] == '[' ? lb_job_copy(s->job, name + 1, strcspn(name + 1, "]"))
			      : lb_job_copy(s->job, name, strcspn(name, ":"));
	lb_node_text(tls, "name", name);
	if (verifies)
		lb_tls_policy_check_name(s, name);
}

void lb_nginx_backend_tls(struct lb_node *rule, const struct lb_stmt *server)
{
	bool verifies = lb_nginx_is_on(server, "proxy_ssl_verify");
	struct lb_node *tls = lb_node_map(rule, "backend_tls");

	if (verifies) {
		lb_node_text(tls, "ca", "");
		lb_nginx_set_file(tls, "ca",
				  lb_stmt_setting(server, "proxy_ssl_trusted_certificate"));
		nginx_tls_check_authorities(lb_node_get(tls, "ca"));
		lb_nginx_set_file(tls, "crl", lb_stmt_setting(server, "proxy_ssl_crl"));
		nginx_tls_depth(tls, server, "proxy_");
	} else {
		lb_node_word(tls, "ignore_verify", "true");
	}
	nginx_tls_backend_name(tls, server, verifies);
	nginx_tls_file(tls, "client_cert", lb_stmt_setting(server, "proxy_ssl_certificate"));
	nginx_tls_file(tls, "client_key", lb_stmt_setting(server, "proxy_ssl_certificate_key"));
	nginx_tls_policy(tls, server, "proxy_");
	if (lb_stmt_setting(server, "ssl_alpn"))
		lb_node_word(tls, "alpn", "none");
	if (nginx_tls_says(server, "proxy_ssl_session_reuse", "off"))
		lb_node_word(tls, "resume", "false");
}
