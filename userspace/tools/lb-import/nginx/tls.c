/* SPDX-License-Identifier: MIT */
/* Translates nginx's ssl_* and proxy_ssl_* directives. */
#include <string.h>

#include "tools/lb-import/nginx/nginx.h"

/* The n-th certificate belongs to the n-th key. */
static void nginx_tls_certificates(struct lb_node *tls, const struct lb_stmt *server)
{
	const struct lb_stmt *certificates = lb_stmt_holder(server, "ssl_certificate");
	const struct lb_stmt *holder = lb_stmt_holder(server, "ssl_certificate_key");
	struct lb_array keys = {0};
	size_t n = 0;

	lb_stmt_each (s, holder)
		if (lb_stmt_is(s, "ssl_certificate_key"))
			lb_job_push(s->job, &keys, s);
	lb_stmt_each (s, certificates) {
		struct lb_node *to;

		if (!lb_stmt_is(s, "ssl_certificate"))
			continue;
		to = n ? lb_node_map(tls, "certificates[]") : tls;
		lb_nginx_set_file(to, "cert", s);
		lb_nginx_set_file(to, "key", n < keys.count ? keys.at[n] : NULL);
		n++;
	}
}

void lb_nginx_tls(struct lb_node *rule, const struct lb_stmt *server)
{
	const struct lb_stmt *versions = lb_stmt_setting(server, "ssl_protocols");
	const struct lb_stmt *alpn = lb_stmt_setting(server, "ssl_alpn");
	const struct lb_stmt *verify = lb_stmt_setting(server, "ssl_verify_client");
	const char *groups = lb_nginx_value(server, "ssl_ecdh_curve");
	struct lb_node *tls = lb_node_map(rule, "tls");

	nginx_tls_certificates(tls, server);
	if (versions && !lb_stmt_search(versions, 1, "TLSv1.2"))
		lb_node_text(tls, "min_version", "TLSv1.3");
	if (lb_stmt_search(versions, 1, "SSL*|TLSv1|TLSv1.1"))
		lb_remark_differs(versions, "clients need TLS 1.2 or later");
	if (versions && !lb_stmt_search(versions, 1, "TLSv1.3"))
		lb_remark_note(versions, "clients can now use TLS 1.3 too");
	lb_shared_ciphers(rule, lb_nginx_value(server, "ssl_ciphers"), "");
	if (!lb_word_among(groups, "|auto"))
		lb_node_text(tls, "groups", groups);
	for (size_t i = 1; alpn && i < alpn->words.count; i++)
		lb_node_text(tls, "alpn[]", lb_stmt_word(alpn, i));
	if (!strcmp(lb_nginx_value(server, "ssl_session_tickets"), "off"))
		lb_node_word(tls, "session_tickets", "false");
	if (verify && lb_word_among(lb_stmt_word(verify, 1), "on|optional")) {
		const struct lb_stmt *ca =
			lb_stmt_setting(server, "ssl_client_certificate")
				?: lb_stmt_setting(server, "ssl_trusted_certificate");

		lb_node_text(tls, "client_ca", ""); /* without a file, the rule is refused */
		lb_nginx_set_file(tls, "client_ca", ca);
		lb_nginx_set_file(tls, "client_crl", lb_stmt_setting(server, "ssl_crl"));
	}
	if (lb_stmt_is(verify, "ssl_verify_client optional"))
		lb_node_word(tls, "client_auth", "optional");
	if (lb_stmt_is(verify, "ssl_verify_client optional_no_ca"))
		lb_remark_differs(verify, "clients are no longer asked for a certificate");
	if (!tls->count)
		lb_node_word(tls, "enabled", "true");
	lb_nginx_set_time(rule, "timeouts.handshake_ms", server, "ssl_handshake_timeout",
			  LB_MINUTE);
}

/* nginx compares the certificate with the word behind `proxy_pass`, also if that is an upstream. */
void lb_nginx_backend_tls(struct lb_node *rule, const struct lb_stmt *server)
{
	const struct lb_stmt *s =
		lb_stmt_setting(server, "proxy_ssl_name") ?: lb_stmt_find(server, "proxy_pass");
	const char *name = lb_stmt_word(s, 1);
	bool verifies = lb_nginx_is_on(server, "proxy_ssl_verify");
	struct lb_node *tls = lb_node_map(rule, "backend_tls");

	if (verifies) {
		lb_node_text(tls, "ca", "");
		lb_nginx_set_file(tls, "ca",
				  lb_stmt_setting(server, "proxy_ssl_trusted_certificate"));
		lb_nginx_set_file(tls, "crl", lb_stmt_setting(server, "proxy_ssl_crl"));
	} else {
		lb_node_word(tls, "ignore_verify", "true");
	}
	lb_nginx_set_file(tls, "client_cert", lb_stmt_setting(server, "proxy_ssl_certificate"));
	lb_nginx_set_file(tls, "client_key", lb_stmt_setting(server, "proxy_ssl_certificate_key"));
	if (!verifies && !lb_nginx_is_on(server, "proxy_ssl_server_name"))
		return;
	if (strchr(name, '$'))
		lb_remark_differs(
			s, "the name for TLS cannot be a variable: it is each backend's host");
	else if (name[0] != '[')
		lb_node_text(tls, "name", lb_job_copy(server->job, name, strcspn(name, ":")));
}
