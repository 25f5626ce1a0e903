/* SPDX-License-Identifier: MIT */
/* The handshakes that the programs of another daemon have begun, and that are not complete. */
#ifndef LB_TCP_NAT_HANDSHAKES_H
#define LB_TCP_NAT_HANDSHAKES_H

struct lb_nat_env;

/*
 * Gives each handshake the index that its rule has in this daemon. Retries, bans and rate limits
 * find the rule by it. Call this while the path is closed, before the rules get their backends.
 * Main thread.
 */
void lb_nat_handshakes_renumber(const struct lb_nat_env *env);

#endif
