/* SPDX-License-Identifier: MIT */
/*
 * Translates the TLS options of HAProxy's `bind` and `server`, and accounts for them. Without `ssl`
 * they have no effect.
 */
#ifndef LB_TOOLS_LB_IMPORT_HAPROXY_TLS_H
#define LB_TOOLS_LB_IMPORT_HAPROXY_TLS_H

#include "tools/lb-import/haproxy/haproxy.h"

/* The statements of `global` that these files read. */
#define LB_HAPROXY_TLS_OF_GLOBAL                                                               \
	"crt-base|ca-base|ssl-default-*|ssl-server-verify|ssl-dh-param-file|ssl-load-extra-*|" \
	"tune.ssl.default-dh-param|tune.ssl.cachesize"
/* Options without a value. */
#define LB_HAPROXY_TLS_FLAGS                                                                  \
	"ssl|no-*|force-*|allow-0rtt|strict-sni|prefer-client-ciphers|generate-certificates|" \
	"ssl-reuse|tls-tickets|renegotiate"
#define LB_HAPROXY_TLS_OF_BOTH                                                            \
	"ssl|ssl-m*|no-ssl*|no-tls*|force-*|tls-tickets|allow-0rtt|crt|ca-file|crl-file|" \
	"verify|alpn|npn|ciphers|ciphersuites|curves|sigalgs|client-sigalgs"
#define LB_HAPROXY_TLS_OF_BIND                                                        \
	LB_HAPROXY_TLS_OF_BOTH                                                        \
	"|crt-*|default-crt|ca-*|no-ca-names|no-alpn|ecdhe|strict-sni|no-strict-sni|" \
	"prefer-client-ciphers|generate-certificates|tls-ticket-keys"
#define LB_HAPROXY_TLS_OF_SERVER                                                         \
	LB_HAPROXY_TLS_OF_BOTH "|sni|verifyhost|no-verifyhost|ssl-reuse|renegotiate|no-" \
			       "renegotiate"

/* The options of <s>, a `bind`, as struct lb_haproxy_option. This one is in bind.c. */
struct lb_array lb_haproxy_bind_read_options(const struct lb_stmt *s);
/* Writes the block `tls` of <rule> for <s>, a `bind` with `ssl`. */
void lb_haproxy_bind_tls(struct lb_node *rule, const struct lb_stmt *s);

/* --- haproxy/certificates.c ------------------------------------------------------------------- */

/* Writes the certificates that the <options> of a `bind` name into the block <tls>. */
void lb_haproxy_certificates(struct lb_node *tls, const struct lb_array *options);
/* The file with the private key of the certificate <path>. NULL: it is in that file. */
const char *lb_haproxy_key_file(const struct lb_stmt *s, const char *path);
/* The path of the option `ca-file` or `crl-file`. */
const char *lb_haproxy_ca_file(const struct lb_haproxy_option *o);

#endif
