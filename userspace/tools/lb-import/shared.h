/* SPDX-License-Identifier: MIT */
/* Parts of lb.yaml that every original needs in the same way. */
#ifndef LB_IMPORT_SHARED_H
#define LB_IMPORT_SHARED_H

#include "tools/lb-import/output.h"

/* The service may write here, unlike in the log folder of the original. */
#define LB_SHARED_LOG_FILE "/var/log/layer4-lb/access.log"

/* "host:port", with brackets around an IPv6 address. */
const char *lb_shared_address(struct lb_job *job, const char *host, const char *port);
/* Whether <host>, without brackets and port, is a name and no IP address. */
bool lb_shared_is_name(const char *host);
/* Sets an address that <s> gives, which may have variables. */
struct lb_node *lb_shared_set_address(struct lb_node *map, const char *path,
				      const struct lb_stmt *s, const char *address);
/* Adds a listening address. <host> may be "*". <dual>: "::" also takes IPv4 clients. */
void lb_shared_listen(struct lb_node *rule, const struct lb_stmt *s, const char *host,
		      const char *ports, bool dual);
/* Whether <rule> listens on a range of ports. */
bool lb_shared_has_range(const struct lb_node *rule);

/* Accounts for the <option> of <s> that turns TCP Fast Open on, if the host allows it. */
void lb_shared_fast_open(const struct lb_stmt *s, const char *option);
/* Adds a backend with its address, and returns its mapping. */
struct lb_node *lb_shared_backend(struct lb_node *pool, const struct lb_stmt *s,
				  const char *address);
/* Brings the `weight` of the backends of <pool> into our range, and removes those that are 1. */
void lb_shared_scale_weights(struct lb_node *pool);
/* Sets a limit of time that <s> gives (may be NULL). One above <max_ms> is a difference. */
void lb_shared_limit(struct lb_node *map, const char *path, const struct lb_stmt *s, uint64_t ms,
		     uint64_t max_ms);
/* Gives all rules the time for which <s> lets connections go on at a stop. */
void lb_shared_drain(const struct lb_stmt *s, uint64_t ms);
/* Without such a limit, an old process keeps its connections. Here only those with TLS stay. */
void lb_shared_upgrade_drain(struct lb_job *job);
/* Sets `balance: source_hash`. */
void lb_shared_source_hash(struct lb_node *pool, const struct lb_stmt *s);
/* Sets `source: client`. */
void lb_shared_client_source(struct lb_node *pool, const struct lb_stmt *s);
/* Sets the one access log. <facility> may be NULL. */
void lb_shared_access_log(const struct lb_stmt *s, const char *path, const char *facility);

#endif
