/* SPDX-License-Identifier: MIT */
/*
 * Backends without a port, which get the port that the client used.
 *
 * A port that `listen` names alone is one that every healthy server has open. Most ports of a range
 * are closed, and an open one often waits for one certain client. So a failure at a port of a range
 * says nothing about the server, and no other server may get that client instead.
 */
#ifndef LB_CONFIG_PORTLESS_H
#define LB_CONFIG_PORTLESS_H

#include "base/unix_addr.h"
#include "config/config.h"

/* Whether <host> and <port> of a backend stand for SRV records, which tell the port. */
static inline bool lb_config_is_srv(const char *host, uint16_t port)
{
	return !port && (host[0] == '_' || lb_config_is_service(host));
}

static inline bool lb_config_is_portless(const struct lb_backend_config *b)
{
	return !b->port && !lb_config_is_srv(b->host, b->port) && !lb_unix_is_meant(b->addr);
}

bool lb_config_has_portless(const struct lb_rule_config *rule);
/* Whether <rule> listens on <port>, at any of its addresses. */
bool lb_config_has_port(const struct lb_rule_config *rule, uint16_t port);
/* Whether a healthy <server> may fail a client that has used <port> of <rule>. */
bool lb_config_may_be_closed(const struct lb_rule_config *rule, const struct lb_addr *server,
			     uint16_t port);
/* The port of <rule> at which a server without a port is most likely to answer. */
uint16_t lb_config_main_port(const struct lb_rule_config *rule);

#endif
