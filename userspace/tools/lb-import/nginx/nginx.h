/* SPDX-License-Identifier: MIT */
/* nginx's module `stream`. The files nginx*.c share this header. */
#ifndef LB_TOOLS_LB_IMPORT_NGINX_NGINX_H
#define LB_TOOLS_LB_IMPORT_NGINX_NGINX_H

#include "tools/lb-import/remarks.h"
#include "tools/lb-import/shared.h"

/* <root> is a whole nginx.conf, or a file that is included in `stream`. */
void lb_nginx_translate(const struct lb_stmt *root);

/* nginx/spelling.c: unifies the letter case in `stream`. An unknown value ends the job. */
void lb_nginx_respell(const struct lb_stmt *block);

/* --- nginx/values.c --------------------------------------------------------------------------- */

/* Milliseconds. A bare number is one of seconds. */
uint64_t lb_nginx_time(const struct lb_stmt *s, const char *word);
/* Sets <path> to the time of the directive <name> that holds in <server>, or to <fallback>. */
void lb_nginx_set_time(struct lb_node *map, const char *path, const struct lb_stmt *server,
		       const char *name, uint64_t fallback);
/* The first argument of the directive <name> that holds in <block>, or "". */
const char *lb_nginx_value(const struct lb_stmt *block, const char *name);
bool lb_nginx_is_on(const struct lb_stmt *block, const char *name);
/* What follows <prefix>, such as "weight=", in an argument of <s>; NULL: none has it. */
const char *lb_nginx_parameter(const struct lb_stmt *s, const char *prefix);
/* Whether <server> keeps a session of UDP for its answers. Otherwise it ends each one at once. */
bool lb_nginx_expects_answers(const struct lb_stmt *server);

/* Sets <path> to the file that <s> names, unless <s> is NULL. */
void lb_nginx_set_file(struct lb_node *map, const char *path, const struct lb_stmt *s);

/* --- nginx/access.c --------------------------------------------------------------------------- */

struct lb_choice;

/* Writes the access lists and the limits of connections of <server> into <rule>. */
void lb_nginx_access(struct lb_node *rule, const struct lb_stmt *server);

/*
 * The condition under which <server> admits a client of its unix socket. <has_address>: a PROXY
 * header has named that client.
 */
const struct lb_choice *lb_nginx_admits(const struct lb_stmt *server, bool has_address);

/* --- nginx/upstream.c, nginx/routing.c, nginx/tls.c ------------------------------------------- */

/* Writes the backends of <target>, an upstream or an address in <s>, for the block <server>. */
void lb_nginx_upstream(struct lb_node *pool, const struct lb_stmt *server, const struct lb_stmt *s,
		       const char *target);
/* Writes the backends or routes for the clients of <listen>, whose server has a `proxy_pass`. */
void lb_nginx_routing(struct lb_node *rule, const struct lb_stmt *listen);
/*
 * The blocks that become rules for <server>: usually itself; a copy for each port where its target
 * depends on that; none where `server_name` makes it a route of another server.
 */
struct lb_array lb_nginx_rule_servers(const struct lb_stmt *server);
/* Whether <listen> is a unix socket that another server passes its clients to. */
bool lb_nginx_listen_is_inner(const struct lb_stmt *listen);
/* nginx/timeouts.c: the limits for connects and half-closed connections, and keepalive. */
void lb_nginx_tcp_timeouts(struct lb_node *rule, const struct lb_stmt *server,
			   const struct lb_stmt *listen);
void lb_nginx_tls(struct lb_node *rule, const struct lb_stmt *server);
void lb_nginx_backend_tls(struct lb_node *rule, const struct lb_stmt *server);

#endif
