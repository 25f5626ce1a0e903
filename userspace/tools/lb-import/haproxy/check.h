/* SPDX-License-Identifier: MIT */
/*
 * What HAProxy's checks send and expect. check_tcp.c and check_http.c translate that, and check.c
 * says when and where the checks connect.
 */
#ifndef LB_TOOLS_LB_IMPORT_HAPROXY_CHECK_H
#define LB_TOOLS_LB_IMPORT_HAPROXY_CHECK_H

#include "tools/lb-import/haproxy/haproxy.h"

/* The last of these options decides. */
#define LB_HAPROXY_CHECK_OPTIONS                                                    \
	"option httpchk|option tcp-check|option mysql-check|option pgsql-check|"    \
	"option redis-check|option smtpchk|option ldap-check|option ssl-hello-chk|" \
	"option external-check|option spop-check"

struct lb_haproxy_dialogue {
	const struct lb_stmt *backend;
	const struct lb_stmt *option;  /* one of LB_HAPROXY_CHECK_OPTIONS, or NULL */
	struct lb_node *node;          /* `health_check` */
	const struct lb_stmt *connect; /* the first `tcp-check connect` or `http-check connect` */
	struct lb_node *step;          /* the last one */
};

/* A `tcp-check expect` or `http-check expect`. */
struct lb_haproxy_expect {
	bool negated;
	const char *kind, *value;
};

/* Reads <s>, and names its options that are not carried over. */
struct lb_haproxy_expect lb_haproxy_check_read_expect(const struct lb_stmt *s);
/* Takes <s>, a `connect`. Returns false if it begins a second connection: our checks have one. */
bool lb_haproxy_check_connect(struct lb_haproxy_dialogue *d, const struct lb_stmt *s,
			      bool has_begun);

/* Translates `option httpchk`. */
void lb_haproxy_check_http(struct lb_haproxy_dialogue *d);
/* Translates any other option. */
void lb_haproxy_check_tcp(struct lb_haproxy_dialogue *d);

#endif
