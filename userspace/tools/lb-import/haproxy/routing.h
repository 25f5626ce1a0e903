/* SPDX-License-Identifier: MIT */
/* Which clients a frontend of HAProxy refuses, and which servers the others get. */
#ifndef LB_TOOLS_LB_IMPORT_HAPROXY_ROUTING_H
#define LB_TOOLS_LB_IMPORT_HAPROXY_ROUTING_H

#include "tools/lb-import/choice.h"
#include "tools/lb-import/haproxy/haproxy.h"

/* What all clients of a rule have in common when they reach a frontend. */
struct lb_haproxy_arrival {
	const struct lb_stmt *frontend, *bind;
	const char *host; /* to which they have connected; NULL: not known */
	uint16_t port;    /* 0: not known */
	bool has_header;  /* a PROXY header may name another host and port */
	/* The backend and the frontend that have passed them on over a unix socket, or NULL. */
	const struct lb_stmt *link, *outer;
	/* Conditions take all servers to be up, except for this backend or server, if any. */
	const struct lb_stmt *down;
	struct lb_array *watched; /* gets the backends and servers whose state has mattered */
};

static inline bool lb_haproxy_ends_tls(const struct lb_haproxy_arrival *arrival)
{
	return lb_stmt_search(arrival->bind, 2, "ssl");
}

/* --- haproxy/fetch.c -------------------------------------------------------------------------- */

/* One test, like `src -f FILE 10.0.0.0/8`. */
struct lb_haproxy_test {
	const struct lb_stmt *s;
	const char *fetch;  /* with its converters */
	const char *method; /* "": the default of the fetch */
	struct lb_array files, values;
	bool any_case;
};

/* The condition that <test> is. NULL: routes cannot say it. */
const struct lb_choice *lb_haproxy_test(const struct lb_haproxy_test *test,
					const struct lb_haproxy_arrival *arrival);
/* Whether `tcp-request content` waits for the client's data because of <test>. */
bool lb_haproxy_test_waits(const struct lb_haproxy_test *test);
/* Adds the lines of a file of patterns to <lines>, each as a struct lb_array of its words. */
bool lb_haproxy_read_patterns(const struct lb_stmt *s, const char *path, struct lb_array *lines);
/*
 * Whether <s>, a backend or a server, is up. It is watched if that can change. <servers> are those
 * of the backend.
 */
bool lb_haproxy_is_up(const struct lb_stmt *s, const struct lb_array *servers,
		      const struct lb_haproxy_arrival *arrival);

/* --- haproxy/condition.c ---------------------------------------------------------------------- */

/* An ACL, of whose tests one must hold. */
struct lb_haproxy_term {
	struct lb_array tests;
	bool negated;
};

struct lb_haproxy_condition {
	const struct lb_stmt *s;
	/* One clause must hold. It is a struct lb_array of terms, which must all hold. */
	struct lb_array clauses;
	bool negated;
};

/* Reads the `if` or `unless` of <s>. Without one, there is a clause without terms. */
struct lb_haproxy_condition lb_haproxy_condition_as_written(const struct lb_stmt *s);
/* The same, but environment variables in the tests' values are replaced. */
struct lb_haproxy_condition lb_haproxy_condition(const struct lb_stmt *s);
/* Where <c> holds. A clause that routes cannot say is left out, and sets *unknown to its fetch. */
const struct lb_choice *lb_haproxy_condition_holds(const struct lb_haproxy_condition *c,
						   const struct lb_haproxy_arrival *arrival,
						   const char **unknown);
bool lb_haproxy_condition_has(const struct lb_haproxy_condition *c,
			      bool (*is_wanted)(const struct lb_haproxy_test *));

/* --- haproxy/access.c ------------------------------------------------------------------------- */

/* Collects the `tcp-request` rules of one rule. Start from {rule, .access.job = job}. */
struct lb_haproxy_guard {
	struct lb_node *rule;
	struct lb_access access;
	const struct lb_stmt *table; /* of the last limit */
};

/*
 * The condition under which the `tcp-request` rules of <proxy> admit a client. What holds for all
 * clients of the rule goes into <guard> instead, unless that is NULL.
 */
const struct lb_choice *lb_haproxy_access(struct lb_haproxy_guard *guard,
					  const struct lb_stmt *proxy,
					  const struct lb_haproxy_arrival *arrival);
void lb_haproxy_access_write(struct lb_haproxy_guard *guard);
/* The `inspect-delay` of <proxy>, if one of its rules makes HAProxy wait for data; or NULL. */
const struct lb_stmt *lb_haproxy_inspect_delay(const struct lb_stmt *proxy);

/* --- haproxy/switching.c ---------------------------------------------------------------------- */

/* The backend that the first argument of <s> names. NULL is reported. */
const struct lb_stmt *lb_haproxy_backend_of(const struct lb_stmt *s);
/* The backend of the clients that no `use_backend` takes, or NULL. */
const struct lb_stmt *lb_haproxy_default_backend(const struct lb_stmt *frontend);
/* The backend of each client by `use_backend`, or NULL for none. */
const struct lb_choice *lb_haproxy_use_backend(const struct lb_stmt *frontend,
					       const struct lb_haproxy_arrival *arrival);
/* The server of each client by `use-server`, or <backend> itself for all its servers. */
const struct lb_choice *lb_haproxy_use_server(const struct lb_stmt *backend,
					      const struct lb_haproxy_arrival *arrival);

/* --- haproxy/group.c -------------------------------------------------------------------------- */

/* The backend that <s> is, or is a server of. */
const struct lb_stmt *lb_haproxy_group_backend(const struct lb_stmt *s);
/*
 * A backend with the servers of <first>, and with those of <spare> (may be NULL) as its backups.
 * Each of the two is a backend or a server. <from> is the statement that says so.
 */
const struct lb_stmt *lb_haproxy_group(const struct lb_stmt *first, const struct lb_stmt *spare,
				       const struct lb_stmt *from);
/* The `bind` of the unix socket in this configuration that the line <server> names, or NULL. */
const struct lb_stmt *lb_haproxy_group_socket(const struct lb_stmt *server);
/* The `bind` of a unix socket in this configuration that all servers of <s> lead to, or NULL. */
const struct lb_stmt *lb_haproxy_group_bind(const struct lb_stmt *s);

/* --- haproxy/routing.c ------------------------------------------------------------------------ */

/*
 * Writes the backends, routes, access lists and client limits of <rule>. <port> and <used> are as
 * in struct lb_haproxy_use and lb_haproxy_frontend().
 */
void lb_haproxy_routing(struct lb_node *rule, struct lb_haproxy_arrival arrival, const char *port,
			struct lb_array *used);

#endif
