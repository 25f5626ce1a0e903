/* SPDX-License-Identifier: MIT */
/*
 * HAProxy's configuration, from version 1.4 on, with the defaults of 2.x. The files haproxy_*.c
 * share this header. A proxy is a section `frontend`, `backend` or `listen`.
 */
#ifndef LB_TOOLS_LB_IMPORT_HAPROXY_HAPROXY_H
#define LB_TOOLS_LB_IMPORT_HAPROXY_HAPROXY_H

#include "tools/lb-import/remarks.h"
#include "tools/lb-import/shared.h"
#include "tools/lb-import/source.h"

#define LB_HAPROXY_SECTIONS                                                                       \
	"global|defaults|frontend|backend|listen|resolvers|peers|userlist|mailers|cache|program|" \
	"http-errors|ring|log-forward|log-profile|fcgi-app|crt-store|traces|acme"

/* Adds the sections of <source> to <root>, with their lines as statements. */
void lb_haproxy_read(struct lb_stmt *root, const struct lb_source *source);
void lb_haproxy_translate(const struct lb_stmt *root);
/* Whether no client notices the line <s>, whichever section it is in. */
bool lb_haproxy_is_harmless(const struct lb_stmt *s);

/* --- haproxy/values.c ------------------------------------------------------------------------- */

/* Milliseconds, which is also the unit of a bare number. */
uint64_t lb_haproxy_time(const struct lb_stmt *s, const char *word);
/* The statement that sets `timeout <name>` for <proxy>, or NULL; and its time, or 0. */
const struct lb_stmt *lb_haproxy_timeout(const struct lb_stmt *proxy, const char *name,
					 uint64_t *ms);
/* The statement that turns `option <name>` on for <proxy>, or NULL. */
const struct lb_stmt *lb_haproxy_option(const struct lb_stmt *proxy, const char *name);
/* The word behind <keyword> in <s>, which may be NULL; or "". */
const char *lb_haproxy_value(const struct lb_stmt *s, const char *keyword);
/* The last statement of `global` in <list>, for the configuration that <s> is in; or NULL. */
const struct lb_stmt *lb_haproxy_global(const struct lb_stmt *s, const char *list);
/* <path> with the folder that the statement <base> of `global` (may be "") names. */
const char *lb_haproxy_path(const struct lb_stmt *s, const char *base, const char *path);
bool lb_haproxy_is_http(const struct lb_stmt *proxy);
bool lb_haproxy_is_disabled(const struct lb_stmt *proxy);

struct lb_haproxy_address {
	/* Without brackets. With variables it has those it needs, and may have the port too. */
	const char *host;
	const char *port; /* "": none */
};

/* False: <word> is no address of TCP or UDP, but a unix socket or the like. */
bool lb_haproxy_address(const struct lb_stmt *s, const char *word, struct lb_haproxy_address *ret);

/* --- haproxy/server.c ------------------------------------------------------------------------- */

struct lb_haproxy_server {
	const struct lb_stmt *s;
	struct lb_array options; /* those of `default-server` first */
	struct lb_node *node;    /* its entry in `backends` */
	bool by_name;
};

struct lb_haproxy_option {
	const struct lb_stmt *s;
	const char *name, *value;
};

/* The servers of <backend>, as struct lb_haproxy_server. */
struct lb_array lb_haproxy_servers(const struct lb_stmt *backend);
/* The last of the options in <list>; NULL if there is none, or "no-" has turned it off. */
const struct lb_haproxy_option *lb_haproxy_server_option(const struct lb_haproxy_server *server,
							 const char *list);
bool lb_haproxy_server_is_disabled(const struct lb_haproxy_server *server);

/* That option of the first server, for a key of the whole rule. Other values are differences. */
const struct lb_haproxy_option *lb_haproxy_common_option(const struct lb_array *servers,
							 const char *list);
bool lb_haproxy_servers_agree(const struct lb_array *servers, const char *list);
/* Writes how TLS to <servers> is verified into the mapping <path>, which is like `backend_tls`. */
void lb_haproxy_server_tls(struct lb_node *pool, const char *path, const struct lb_array *servers,
			   const struct lb_stmt *from);

/* --- haproxy/check.c, haproxy/backend.c, haproxy/frontend.c ----------------------------------- */

/* One use of a backend, by a rule or by a route. */
struct lb_haproxy_use {
	const struct lb_stmt *frontend, *backend;
	const char *port; /* to which the client has connected; NULL: not known */
	bool ends_tls;
	bool is_sni_route;
	bool is_repeated; /* another rule or route has this backend too */
	bool has_spare;   /* its backups are the servers that a later rule selects */
};

void lb_haproxy_check(struct lb_node *pool, const struct lb_haproxy_use *use,
		      const struct lb_array *servers);
/* Writes the backends and their settings into <pool>, a rule or a route. */
void lb_haproxy_backend(struct lb_node *pool, const struct lb_haproxy_use *use);
/* Whether a server of <backend> adds an offset to the port that the client used. */
bool lb_haproxy_backend_shifts_port(const struct lb_stmt *backend);
/* Adds the rules of <frontend>, and their backends to <used>. */
void lb_haproxy_frontend(const struct lb_stmt *frontend, struct lb_array *used);

/* --- haproxy/bind.c --------------------------------------------------------------------------- */

struct lb_haproxy_bind {
	const struct lb_stmt *s;
	struct lb_haproxy_address address;
	const char *kind;               /* binds of one kind can share a rule */
	uint16_t first_port, last_port; /* 0: variables hide them */
	bool is_part;    /* one address of a socket for all, which the host need not have */
	bool is_implied; /* such an address of IPv4, at a socket of IPv6 */
};

/* The addresses of <frontend>, as struct lb_haproxy_bind. */
struct lb_array lb_haproxy_binds(const struct lb_stmt *frontend);
/* Reports the options of <s> that are left out. lb_haproxy_binds() does so for its result. */
void lb_haproxy_bind_account_for(const struct lb_stmt *s);
/* Whether <s> is a unix socket that a server of this configuration connects to. */
bool lb_haproxy_bind_is_inner(const struct lb_stmt *s);
/* Whether <s> is a `tcp-request` rule that makes every client send a PROXY header. */
bool lb_haproxy_expects_header(const struct lb_stmt *s);
void lb_haproxy_bind_listen(struct lb_node *rule, const struct lb_haproxy_bind *bind);
void lb_haproxy_bind_options(struct lb_node *rule, const struct lb_haproxy_bind *bind);

#endif
