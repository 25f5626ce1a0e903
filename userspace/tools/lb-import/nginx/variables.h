/* SPDX-License-Identifier: MIT */
/* The values of nginx's variables, as choices among texts. Equal texts are the same pointer. */
#ifndef LB_TOOLS_LB_IMPORT_NGINX_VARIABLES_H
#define LB_TOOLS_LB_IMPORT_NGINX_VARIABLES_H

#include "tools/lb-import/choice.h"
#include "tools/lb-import/nginx/nginx.h"

/* What all clients of a rule have in common when they reach a `server`. */
struct lb_nginx_arrival {
	const struct lb_stmt *server;
	const char *port; /* NULL: not known */
	bool is_udp, ends_tls;
	bool prereads;    /* the ClientHello passes through, and nginx has read it */
	bool has_address; /* $remote_addr is the client's */
	struct lb_array *texts;
};

/* --- nginx/variables.c ------------------------------------------------------------------------ */

/* <text> of <s>, with the values of `set`, `map` and `geo`. Other variables stay in it. */
const struct lb_choice *lb_nginx_expand(const struct lb_nginx_arrival *arrival,
					const struct lb_stmt *s, const char *text);
/* Whether lb_nginx_expand() needs the port for the `proxy_pass` of <server>. */
bool lb_nginx_reads_port(const struct lb_stmt *server);
/* The one copy of <text>. */
const char *lb_nginx_text(const struct lb_nginx_arrival *arrival, const char *text);

/* --- nginx/map.c ------------------------------------------------------------------------------ */

/* What <block>, a `map` or a `geo`, gives for <source>. That may have one variable of nginx. */
const struct lb_choice *lb_nginx_map(const struct lb_nginx_arrival *arrival,
				     const struct lb_stmt *block, const char *source);

#endif
