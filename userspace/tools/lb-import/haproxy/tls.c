/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/haproxy/tls.h"

#include <string.h>

#include "tools/lb-import/files.h"
#include "tools/lb-import/tls_policy.h"

#define POLICY "ssl|ssl-m*|no-sslv3|no-tlsv1*|force-*|ciphers|ciphersuites|curves|"
#define BIND_CARRIED                                                                             \
	POLICY "crt|crt-list|default-crt|ca-file|crl-file|verify|alpn|no-alpn|ecdhe|strict-sni|" \
	       "no-strict-sni|prefer-client-ciphers|tls-tickets|no-tls-tickets"
/* These matter only if clients are asked for a certificate. */
#define BIND_OF_VERIFY "no-ca-names|ca-verify-file|ca-ignore-err|crt-ignore-err|client-sigalgs"
#define SERVER_CARRIED                                                                           \
	POLICY "no-ssl|verify|verifyhost|no-verifyhost|sni|ca-file|crl-file|crt|alpn|ssl-reuse|" \
	       "no-ssl-reuse|tls-tickets|no-tls-tickets|no-renegotiate"
/* Without early data, the same bytes follow the handshake. */
#define HARMLESS "allow-0rtt"

#define CACHE_SIZE     20000 /* HAProxy's default */
#define CACHE_SIZE_MAX 1000000

/* --- options ---------------------------------------------------------------------------------- */

static void tls_push(struct lb_array *options, const struct lb_stmt *s, const char *name,
		     const char *value)
{
	struct lb_haproxy_option *o = lb_job_new(s->job, struct lb_haproxy_option);

	*o = (struct lb_haproxy_option){.s = s, .name = name, .value = value};
	lb_job_push(s->job, options, o);
}

/* `ssl-default-bind-ciphers X` is the default of the option `ciphers X`, and so on. */
static void tls_push_defaults(struct lb_array *options, const struct lb_stmt *global,
			      const char *prefix)
{
	lb_stmt_each (s, global) {
		const char *name = lb_word_after(lb_stmt_word(s, 0), prefix);

		if (name && strcmp(name, "options"))
			tls_push(options, s, name, lb_stmt_word(s, 1));
		for (size_t i = 1; name && !strcmp(name, "options") && i < s->words.count; i++) {
			const char *word = lb_stmt_word(s, i);

			tls_push(options, s, word,
				 lb_word_among(word, LB_HAPROXY_TLS_FLAGS) ? ""
									   : lb_stmt_word(s, ++i));
		}
	}
}

/* The defaults of `global` whose statements begin with <prefix>, then those of <own> in <list>. */
static struct lb_array tls_options(const struct lb_stmt *s, const char *prefix,
				   const struct lb_array *own, const char *list)
{
	const struct lb_stmt *last = lb_haproxy_global(s, "ssl-default-*");
	struct lb_array options = {0};

	tls_push_defaults(&options, last ? last->parent : NULL, prefix);
	for (size_t i = 0; i < own->count; i++)
		if (lb_word_among(((struct lb_haproxy_option *)own->at[i])->name, list))
			lb_job_push(s->job, &options, own->at[i]);
	lb_job_spend(s->job, 1024 * (own->count + options.count));
	return options;
}

/* The last option in <list>, or NULL. */
static const struct lb_haproxy_option *tls_find(const struct lb_array *options, const char *list)
{
	for (size_t i = options->count; i--;)
		if (lb_word_among(((struct lb_haproxy_option *)options->at[i])->name, list))
			return options->at[i];
	return NULL;
}

/* The value of the last option in <list>, or "". */
static const char *tls_value(const struct lb_array *options, const char *list)
{
	const struct lb_haproxy_option *o = tls_find(options, list);

	return o ? o->value : "";
}

/* Whether the last of the opposite options in <list> is <name>. */
static bool tls_says(const struct lb_array *options, const char *list, const char *name)
{
	const struct lb_haproxy_option *o = tls_find(options, list);

	return o && !strcmp(o->name, name);
}

static void tls_account(const struct lb_array *options, const char *carried)
{
	for (size_t i = 0; i < options->count; i++) {
		const struct lb_haproxy_option *o = options->at[i];

		if (lb_word_among(o->name, HARMLESS))
			lb_remark_skip(o->s, o->name);
		else if (!lb_word_among(o->name, carried))
			lb_remark_differs(o->s,
					  "the option `%.60s` has no counterpart and is left out",
					  o->name);
	}
}

/* The bit of the version that <o> names, as in "force-tlsv12" or "TLSv1.2". SSLv3 has 0. */
static unsigned int tls_version(const struct lb_haproxy_option *o)
{
	const char *word = o->value[0]
				   ? lb_stmt_choice(o->s, o->value,
						    "SSLv3|TLSv1.0|TLSv1.1|TLSv1.2|TLSv1.3", strcmp)
				   : o->name;
	char last = word[strlen(word) - 1];

	return strcasestr(word, "tlsv1") && last >= '0' && last <= '3' ? 1u << (last - '0') : 0;
}

/* <usual> holds unless the options set a minimum. `no-tlsv*` count only without any limit. */
static unsigned int tls_versions(const struct lb_array *options, unsigned int usual)
{
	const struct lb_haproxy_option *min = tls_find(options, "ssl-min-ver|force-*");
	const struct lb_haproxy_option *max = tls_find(options, "ssl-max-ver|force-*");
	unsigned int versions = min ? LB_TLS_ALL_VERSIONS & -(tls_version(min) ?: 1) : usual;

	if (max) {
		unsigned int newest = tls_version(max);

		versions &= newest ? 2 * newest - 1 : 0;
		return versions || min ? versions : newest;
	}
	for (size_t i = 0; i < options->count && !min; i++)
		if (lb_word_among(((struct lb_haproxy_option *)options->at[i])->name, "no-tlsv1*"))
			versions &= ~tls_version(options->at[i]);
	return versions;
}

static void tls_write_policy(struct lb_node *tls, const struct lb_array *options, bool for_clients)
{
	const struct lb_tls_policy policy = {
		.for_clients = for_clients,
		.versions = tls_versions(options, for_clients ? LB_TLS_MODERN_VERSIONS
							      : LB_TLS_ALL_VERSIONS),
		.ciphers = tls_value(options, "ciphers"),
		.suites = tls_value(options, "ciphersuites"),
		.groups = tls_value(options, tls_find(options, "curves") ? "curves" : "ecdhe"),
	};
	struct lb_array alpn =
		lb_word_split(tls->from->job, tls_value(options, "alpn|no-alpn"), ",");

	lb_tls_policy_write(tls, tls->from, &policy);
	for (size_t i = 0; i < alpn.count; i++)
		lb_node_text(tls, "alpn[]", alpn.at[i]);
}

/* --- bind ------------------------------------------------------------------------------------- */

/*
 * HAProxy has DHE only with parameters: those in a certificate's file, else these. OpenSSL refuses
 * fewer than 2048 bits, unless the ciphers lower the security level.
 */
static void bind_write_dh(struct lb_node *tls, const struct lb_array *options)
{
	const struct lb_stmt *file = lb_haproxy_global(tls->from, "ssl-dh-param-file");
	const struct lb_stmt *size = lb_haproxy_global(tls->from, "tune.ssl.default-dh-param");
	uint64_t bits = size ? lb_stmt_number(size, lb_stmt_word(size, 1)) : 0;

	if (lb_node_get(tls, "dhparam"))
		return;
	if (file)
		lb_node_text(tls, "dhparam", lb_haproxy_path(file, "", lb_stmt_word(file, 1)))
			->from = file;
	else if (bits >= 2048)
		lb_node_word(tls, "dhparam", bits >= 4096 ? "auto" : "ffdhe2048");
	else if (bits && strstr(tls_value(options, "ciphers"), "@SECLEVEL="))
		lb_remark_outage(size, "DHE with fewer than 2048 bits needs a file in `dhparam`");
}

/* A bare number means seconds. With 0, OpenSSL's default of two hours holds. */
static void bind_write_lifetime(struct lb_node *tls, const struct lb_stmt *s)
{
	const char *word = lb_stmt_fixed(s, lb_stmt_word(s, 1));
	uint64_t ms = lb_haproxy_time(
		s, word[strspn(word, "0123456789")] ? word : lb_job_print(s->job, "%ss", word));

	if (ms)
		lb_tls_policy_set_lifetime(tls, s, ms);
}

static void bind_write_sessions(struct lb_node *tls, const struct lb_array *options)
{
	const struct lb_stmt *s = lb_haproxy_global(tls->from, "tune.ssl.cachesize");
	const struct lb_stmt *lifetime = lb_haproxy_global(tls->from, "tune.ssl.lifetime");
	uint64_t size = s ? lb_stmt_number(s, lb_stmt_word(s, 1)) : CACHE_SIZE;

	if (tls_says(options, "tls-tickets|no-tls-tickets", "no-tls-tickets"))
		lb_node_word(tls, "session_tickets", "false");
	if (size)
		lb_node_number(tls, "session_cache", size < CACHE_SIZE_MAX ? size : CACHE_SIZE_MAX);
	if (lifetime)
		bind_write_lifetime(tls, lifetime);
}

/* Returns whether clients are asked for a certificate. */
static bool bind_write_clients(struct lb_node *tls, const struct lb_array *options)
{
	const struct lb_haproxy_option *verify = tls_find(options, "verify");
	const struct lb_haproxy_option *ca = tls_find(options, "ca-file");
	const struct lb_haproxy_option *crl = tls_find(options, "crl-file");

	if (!verify ||
	    !strcmp(lb_stmt_choice(verify->s, verify->value, "none|optional|required", strcmp),
		    "none"))
		return false;
	/* Without a file, the rule is refused. */
	lb_node_text(tls, "client_ca", ca ? lb_haproxy_ca_file(ca) : "");
	/* The root may be in `ca-verify-file`, which is a difference by itself. */
	if (ca && !tls_find(options, "ca-verify-file"))
		lb_files_check_authorities(ca->s, lb_node_get(tls, "client_ca")->text);
	if (crl)
		lb_node_text(tls, "client_crl", lb_haproxy_ca_file(crl));
	if (!strcmp(verify->value, "optional"))
		lb_node_word(tls, "client_auth", "optional");
	return true;
}

/* The handshake has the time of `timeout client`. No client takes longer than our limit. */
static void bind_write_timeout(const struct lb_stmt *s)
{
	const struct lb_stmt *frontend = s->is_block ? s : s->parent;
	uint64_t ms;

	if (!lb_haproxy_timeout(frontend, "client-hs", &ms))
		lb_haproxy_timeout(frontend, "client", &ms);
	lb_node_time(s->job->rule, "timeouts.handshake_ms", ms && ms < LB_HOUR ? ms : LB_HOUR);
}

void lb_haproxy_bind_tls(struct lb_node *rule, const struct lb_stmt *s)
{
	struct lb_array own = lb_haproxy_bind_read_options(s);
	struct lb_array options = tls_options(s, "ssl-default-bind-", &own, LB_HAPROXY_TLS_OF_BIND);
	struct lb_node *tls = lb_node_map(rule, "tls");

	tls->from = s;
	if (tls_says(&options, "strict-sni|no-strict-sni", "strict-sni"))
		lb_node_word(tls, "strict_sni", "true");
	lb_haproxy_certificates(tls, &options);
	tls_write_policy(tls, &options, true);
	if (lb_node_get(tls, "alpn"))
		lb_node_word(tls, "other_alpn", "ignore");
	if (tls_find(&options, "prefer-client-ciphers"))
		lb_node_word(tls, "prefer_client_ciphers", "true");
	bind_write_dh(tls, &options);
	bind_write_sessions(tls, &options);
	tls_account(&options, bind_write_clients(tls, &options) ? BIND_CARRIED
								: BIND_CARRIED "|" BIND_OF_VERIFY);
	bind_write_timeout(s);
}

/* --- server ----------------------------------------------------------------------------------- */

/* Returns whether the server's certificate is verified. */
static bool server_write_trust(struct lb_node *tls, const struct lb_array *options)
{
	const struct lb_haproxy_option *verify = tls_find(options, "verify");
	const struct lb_haproxy_option *ca = tls_find(options, "ca-file");
	const struct lb_haproxy_option *crl = tls_find(options, "crl-file");
	const char *usual = lb_stmt_word(lb_haproxy_global(tls->from, "ssl-server-verify"), 1);

	if (!strcmp(verify ? verify->value : usual, "none")) {
		lb_node_word(tls, "ignore_verify", "true");
		return false;
	}
	if (ca && strcmp(ca->value, "@system-ca")) {
		const char *path = lb_haproxy_ca_file(ca);

		lb_node_text(tls, "ca", path)->from = ca->s;
		lb_files_check_authorities(ca->s, path);
	}
	if (crl)
		lb_node_text(tls, "crl", lb_haproxy_ca_file(crl))->from = crl->s;
	return true;
}

static void server_write_identity(struct lb_node *tls, const struct lb_haproxy_option *crt)
{
	const char *path = lb_haproxy_path(crt->s, "crt-base", crt->value);
	const char *key = lb_haproxy_key_file(crt->s, path);

	lb_node_text(tls, "client_cert", path)->from = crt->s;
	if (key)
		lb_node_text(tls, "client_key", key)->from = crt->s;
}

/* The name in `sni str(NAME)`, or NULL. */
static const char *server_fixed_name(const struct lb_haproxy_option *sni)
{
	const char *name = lb_word_after(sni->value, "str(");
	size_t size = name ? strcspn(name, ")") : 0;

	return size && !strcmp(name + size, ")") ? lb_job_copy(sni->s->job, name, size) : NULL;
}

/*
 * HAProxy sends a name only with `sni`, or `check-sni` in a check, and verifies the one that it
 * sends. Otherwise it verifies that of `verifyhost`, or none.
 */
static void server_write_name(struct lb_node *tls, const struct lb_haproxy_server *server,
			      bool for_check, bool verifies)
{
	const struct lb_haproxy_option *host = lb_haproxy_server_option(server, "verifyhost");
	const struct lb_haproxy_option *sni =
		lb_haproxy_server_option(server, for_check ? "check-sni" : "sni");
	const char *name = !sni ? NULL : for_check ? sni->value : server_fixed_name(sni);
	bool of_client = sni && !name && lb_word_among(sni->value, "ssl_fc_sni|ssl_fc_sni,lower");

	if (sni && !name && !of_client)
		lb_remark_outage(sni->s, "`sni` must be str(NAME) or ssl_fc_sni; no name is sent");
	if (!name)
		lb_node_word(tls, "send_name", of_client ? "client" : "none");
	if (!name && verifies && host)
		name = host->value;
	if (name)
		lb_node_text(server->node, for_check ? "check.tls_name" : "tls_name", name);
	if (verifies && name)
		lb_tls_policy_check_name(server->s, name);
	else if (verifies)
		lb_node_word(tls, "verify_name", "false");
}

static void server_write(struct lb_node *tls, const struct lb_haproxy_server *server,
			 bool for_check)
{
	struct lb_array options = tls_options(server->s, "ssl-default-server-", &server->options,
					      LB_HAPROXY_TLS_OF_SERVER);
	const struct lb_haproxy_option *crt = tls_find(&options, "crt");

	server_write_name(tls, server, for_check, server_write_trust(tls, &options));
	if (crt)
		server_write_identity(tls, crt);
	tls_write_policy(tls, &options, false);
	if (!for_check && !lb_node_get(tls, "alpn"))
		lb_node_word(tls, "alpn", "none");
	if (tls_says(&options, "ssl-reuse|no-ssl-reuse", "no-ssl-reuse") ||
	    tls_says(&options, "tls-tickets|no-tls-tickets", "no-tls-tickets"))
		lb_node_word(tls, "resume", "false");
	if (!tls->count)
		lb_node_word(tls, "enabled", "true");
	tls_account(&options, SERVER_CARRIED);
}

/* The first key of <a> that <b> lacks or has with another value, or NULL. */
static const char *server_other_key(const struct lb_node *a, const struct lb_node *b)
{
	lb_node_each (key, a) {
		const struct lb_node *other = lb_node_get(b, key->key);

		if (!other || !lb_node_equal(key, other))
			return key->key;
	}
	return NULL;
}

void lb_haproxy_server_tls(struct lb_node *pool, const char *path, const struct lb_array *servers,
			   const struct lb_stmt *from)
{
	const struct lb_haproxy_server *first = servers->at[0];
	bool for_check = strcmp(path, "backend_tls");
	struct lb_node *tls = lb_node_map(pool, path);

	tls->from = from;
	server_write(tls, first, for_check);
	for (size_t i = 1; i < servers->count; i++) {
		const struct lb_haproxy_server *server = servers->at[i];
		struct lb_node *own = lb_node_new(from, LB_NODE_MAP);
		const char *key;

		server_write(own, server, for_check);
		key = server_other_key(own, tls) ?: server_other_key(tls, own);
		if (key)
			lb_remark_security(server->s,
					   "`ssl`: `%s.%s` holds for all servers together, so it "
					   "is that of %s",
					   path, key, lb_stmt_word(first->s, 1));
	}
}
