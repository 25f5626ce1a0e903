/* SPDX-License-Identifier: MIT */
/*
 * Translates the TLS options of HAProxy's `bind` and `server`, and accounts for them. Without `ssl`
 * they have no effect.
 */
#ifndef LB_TOOLS_LB_IMPORT_HAPROXY_TLS_H
#define LB_TOOLS_LB_IMPORT_HAPROXY_TLS_H

#include "tools/lb-import/haproxy/haproxy.h"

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

#endif
