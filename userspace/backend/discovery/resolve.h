/* SPDX-License-Identifier: MIT */
/*
 * Looks up the addresses of a host name, or the servers of a service (SRV records, RFC 2782),
 * without blocking the event loop. The loop's thread only.
 *
 * A Kubernetes service is looked up by its DNS name: a port with a number by address records, a
 * port with a name by SRV records. A headless service has the addresses of its ready endpoints
 * there. So when no record exists, the service has no endpoint, and the lookup succeeds without an
 * address.
 *
 * When only the question for one address family fails, a host keeps its addresses of that family.
 *
 * An SRV target whose own lookup fails keeps its last addresses, and the other targets get their
 * new ones. If that leaves no address at all, the whole lookup fails.
 *
 * The lookups run in the loop, by c-ares. getaddrinfo(3) blocks for as long as a name server is
 * silent. It would need a thread for each lookup that hangs, and nothing can end such a thread.
 * getaddrinfo_a(3) uses threads in the same way. Neither function returns the TTL of an answer.
 *
 * The price of c-ares: names come from /etc/hosts and DNS only, in the order of nsswitch.conf and
 * with the servers of /etc/resolv.conf. Other modules of nsswitch.conf are not asked. All of these
 * files are read anew for each lookup. A lookup with `server` uses none of them.
 */
#ifndef LB_BACKEND_DISCOVERY_RESOLVE_H
#define LB_BACKEND_DISCOVERY_RESOLVE_H

#include <stddef.h>
#include <stdint.h>

#include "base/addr.h"
#include "config/config.h"
#include "loop/loop.h"

/* Number of addresses, and of SRV records, that are used of an answer. */
#define LB_RESOLVE_MAX 256u

/* Largest lb_resolved.weight. */
#define LB_RESOLVE_WEIGHT_MAX 256u

struct lb_resolve;
struct lb_srv_memory;

/* An address that a name stands for. */
struct lb_resolved {
	struct lb_addr addr; /* with the requested port, or with that of its SRV record */
	/* 1..LB_RESOLVE_WEIGHT_MAX, beside the others of its rank. Without SRV records: 1 */
	uint32_t weight;
	/* The rest is zero without SRV records. */
	uint32_t rank;   /* number of priorities that come before its own */
	uint32_t record; /* the same for the addresses of one record, which follow each other */
	bool weightless; /* its record has weight 0, beside others that have not */
};

struct lb_resolve_answer {
	const char *cause; /* NULL: success; else what has failed, in a few words */
	/* The SRV targets or family that <cause> is limited to: the rest is good. Or NULL. */
	const char *part;
	bool unanswered; /* a server was silent or has failed; "no such name" is an answer */
	/* The best address of a host comes first (RFC 6724), and none comes twice. */
	const struct lb_resolved *found;
	uint32_t count; /* 0 after a success: a service that is known to have no server */
	/* the shortest TTL in the answer; 0: none is given, or the answer must not be cached */
	uint32_t ttl_s;
};

struct lb_resolve_ask {
	struct lb_loop *loop;
	const char *host; /* must stay valid until the lookup ends; see lb_config_is_service() */
	uint16_t port;    /* 0: none, see lb_config_is_srv() */
	struct lb_resolve_config config;
	/* What each lookup leaves for the next, or NULL. Must stay valid like <host>. */
	struct lb_srv_memory **memory;
	/*
	 * Called once, never from within lb_resolve_start(). The lookup ends by itself then: it
	 * must not be cancelled any more.
	 */
	void (*done)(void *arg, const struct lb_resolve_answer *answer);
	void *arg;
};

/* To be called once, before any lookup. Returns 0 or -ENOMEM. */
int lb_resolve_init(void);
/* Starts a lookup. Returns 0, or -errno: <done> is not called then. */
int lb_resolve_start(struct lb_resolve **ret, const struct lb_resolve_ask *ask);
/* Cancels a lookup: <done> is not called any more. Does nothing for NULL inside. */
void lb_resolve_cancel(struct lb_resolve **pr);

#endif
