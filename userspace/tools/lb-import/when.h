/* SPDX-License-Identifier: MIT */
/* One set of conditions of a route, which must all hold, and how two such sets relate. */
#ifndef LB_IMPORT_WHEN_H
#define LB_IMPORT_WHEN_H

#include "tools/lb-import/clients.h"

enum {
	LB_WHEN_TLS = 1,
	LB_WHEN_OTHER = 2,
	LB_WHEN_NOTHING = 4,
	LB_WHEN_SENDS_ANY = 7,
};

/* Zeros match every client. An empty list is no condition. */
struct lb_when {
	unsigned int never_sends; /* LB_WHEN_TLS and its like */
	bool has_clients;
	struct lb_clients clients; /* tidy */
	struct lb_array names;     /* see patterns.h */
	struct lb_array alpn;
	bool alpn_is_agreed;   /* by the handshake; otherwise the client only offers it */
	struct lb_array bytes; /* patterns in hexadecimal, with an open end */
	size_t bytes_at;
	/* Only a part of these clients matches, and a route cannot say which. */
	bool is_rough;
};

/* A match for clients whose data is one of <kinds>. */
struct lb_when lb_when_sends(unsigned int kinds);
struct lb_when lb_when_clients(struct lb_job *job, struct lb_clients clients);
bool lb_when_is_all(const struct lb_when *m);
/* Whether it has no condition but addresses. */
bool lb_when_is_of_clients(const struct lb_when *m);
/* True only if every client of <other> matches <m>. */
bool lb_when_covers(struct lb_job *job, const struct lb_when *m, const struct lb_when *other);
/* False only if no client matches both. */
bool lb_when_overlaps(struct lb_job *job, const struct lb_when *a, const struct lb_when *b);
/* The clients of both, which must overlap. A rough result keeps the condition of <b>. */
struct lb_when lb_when_both(struct lb_job *job, const struct lb_when *a, const struct lb_when *b);
/* Widens <m> by the clients of <more>. False: one set of conditions cannot say that. */
bool lb_when_join(struct lb_job *job, struct lb_when *m, const struct lb_when *more);

#endif
