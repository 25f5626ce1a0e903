/* SPDX-License-Identifier: MIT */
/* See relations.h. Files rely on what they inherit, so released keys can only get a warning. */
#include "config/schema/relations.h"

#include <stddef.h>

const struct lb_schema_displacement lb_schema_displacements[] = {
	/* An inherited key cannot be removed, so an own key displaces its rivals. */
	{"rules", "sni", LB_SCHEMA_EXCLUDES, "routes"},
	{"health_check", "password", LB_SCHEMA_EXCLUDES, "password_file"},
	{"health_check", "send", LB_SCHEMA_EXCLUDES, "send_hex"},
	{"health_check", "expect", LB_SCHEMA_EXCLUDES, "expect_hex"},
	{"health_check", "steps", LB_SCHEMA_EXCLUDES, "send"},
	{"health_check", "steps", LB_SCHEMA_EXCLUDES, "send_hex"},
	{"health_check", "steps", LB_SCHEMA_EXCLUDES, "expect"},
	{"health_check", "steps", LB_SCHEMA_EXCLUDES, "expect_hex"},
	{"health_check", "steps", LB_SCHEMA_EXCLUDES, "expect_lacks"},
	{"health_check", "steps", LB_SCHEMA_EXCLUDES, "expect_contains"},
	{"health_check", "steps", LB_SCHEMA_EXCLUDES, "expect_pattern"},
	/* An OCSP response is about one certificate. */
	{"tls", "cert", LB_SCHEMA_DISPLACES, "ocsp"},
	/* A route's own certificate displaces all that belongs to the certificates of the rule. */
	{"tls", "cert", LB_SCHEMA_DISPLACES_IN_ROUTES, "key"},
	{"tls", "cert", LB_SCHEMA_DISPLACES_IN_ROUTES, "certificates"},
	{"tls", "certificates", LB_SCHEMA_DISPLACES_IN_ROUTES, "cert"},
	{"tls", "certificates", LB_SCHEMA_DISPLACES_IN_ROUTES, "key"},
	{"tls", "certificates", LB_SCHEMA_DISPLACES_IN_ROUTES, "ocsp"},
	/* `tls_settings` has the same keys, but files rely on inheriting each of them. */
	{"backend_tls", "client_cert", LB_SCHEMA_DISPLACES_IN_ROUTES, "client_key"},
	/* A rule that names its own authorities must not lose them silently. */
	{"tls", "client_ca", LB_SCHEMA_DISPLACES, "client_auth", "none"},
	/* Such a route requires a client certificate, unless it says otherwise itself. */
	{"tls", "client_ca", LB_SCHEMA_DISPLACES_IN_ROUTES, "client_auth"},
	{NULL},
};

const struct lb_schema_tcp_value lb_schema_tcp_values[] = {
	{"acceleration", "sockmap"},
	{"on_down", "keep"},
	{"refuse", "reset"},
	/* Few UDP servers read a header, and the others would take it for payload. */
	{"proxy_protocol"},
	{NULL},
};

#define ANONYMOUS    "clients without a certificate are served"
#define ANY_CERT     "any certificate is accepted"
#define ANY_NAME     "certificates for any name are accepted"
#define MORE_CLIENTS "the clients of both lists are allowed"
#define CHECK_TLS    "health_check", "tls_settings"

const struct lb_schema_defeat lb_schema_defeats[] = {
	{{"tls", "client_ca"}, {"tls", "client_auth"}, "optional", ANONYMOUS},
	{{"tls", "client_ca"}, {"tls", "client_auth"}, "none", ANONYMOUS},
	{{"tls", "client_crl"}, {"tls", "client_auth"}, "none", ANONYMOUS},
	{{"allow_list"}, {"allow_list_file"}, NULL, MORE_CLIENTS},
	{{"allow_list_file"}, {"allow_list"}, NULL, MORE_CLIENTS},
	/* `backend_tls.ignore_verify` gets a warning wherever it stands. */
	{{"backend_tls", "name"}, {"backend_tls", "verify_name"}, "false", ANY_NAME},
	{{"backend_tls", "name"},
	 {"backend_tls", "send_name"},
	 "client",
	 "the client's name counts"},
	{{"backends", "tls_name"}, {"backend_tls", "verify_name"}, "false", ANY_NAME},
	{{"backends", "tls_name"}, {"backend_tls", "name"}, NULL, "another name counts"},
	{{CHECK_TLS, "ca"}, {CHECK_TLS, "ignore_verify"}, "true", ANY_CERT},
	{{CHECK_TLS, "crl"}, {CHECK_TLS, "ignore_verify"}, "true", ANY_CERT},
	{{CHECK_TLS, "name"}, {CHECK_TLS, "ignore_verify"}, "true", ANY_CERT},
	{{CHECK_TLS, "name"}, {CHECK_TLS, "verify_name"}, "false", ANY_NAME},
	{{NULL}},
};
