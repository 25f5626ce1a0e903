/* SPDX-License-Identifier: MIT */
/*
 * Finds the route of a rule for a TLS client: by the server name that the client asks for and,
 * among routes with the same name, by the protocols that it offers (ALPN). The order is: an exact
 * name, `*.parent`, the longest `**ending`, the longest `beginning**`, `*`. Among routes with the
 * same name, the first one in the configuration that accepts an offered protocol is taken.
 *
 * This module uses no descriptor, session or clock. struct lb_sni never changes: any thread may
 * read it.
 */
#ifndef LB_TLS_SNI_H
#define LB_TLS_SNI_H

#include <stdint.h>

#include "config/config.h"
#include "tls/client_hello.h"

struct lb_rule;
struct lb_sni;

/*
 * Makes the search table for the routes of <config>, which it copies. <targets> are the struct
 * lb_rule of these routes, in the same order; they are borrowed. Returns 0, with *ret NULL when
 * there are no routes, or -ENOMEM.
 */
int lb_sni_new(struct lb_sni **ret, const struct lb_rule_config *config,
	       const struct lb_rule *const *targets);
/* Does nothing if *ps is NULL. */
void lb_sni_free(struct lb_sni **ps);

/* Returns the route for the client that sent <hello>, or NULL when no route matches. */
const struct lb_rule *lb_sni_find(const struct lb_sni *sni, const struct lb_client_hello *hello);

#endif
