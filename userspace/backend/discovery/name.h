/* SPDX-License-Identifier: MIT */
/*
 * Looks up the host names of backends again and again, and keeps their current addresses.
 *
 *   LOOKUP --success--> takes the new addresses ----its TTL, at most interval_ms-----> LOOKUP
 *   LOOKUP --failure--> keeps the last addresses ---RETRY_MS, at most interval_ms----> LOOKUP
 *
 * A Kubernetes service is looked up every LB_NAME_SHORTEST_MS.
 *
 * lb_name_hurry() makes the next lookup come sooner. The order of the addresses does not matter,
 * because name servers rotate it. At most LB_NAME_LOOKUPS_MAX lookups run at a time.
 *
 * With `addresses: first`, a name uses one of its addresses. This address stays as long as the
 * answers contain it and it works. So does each SRV record with the addresses of its target:
 *
 *   ONE ADDRESS --lb_name_avoid()--> the next one --lb_name_avoid()--> .. --> ALL OF THEM
 *        ^                                                                        |
 *        +-----------------------------lb_name_prefer()---------------------------+
 *
 * The loop's thread calls these functions, or any thread before the loop runs. This file knows no
 * pool and no rule.
 */
#ifndef LB_BACKEND_DISCOVERY_NAME_H
#define LB_BACKEND_DISCOVERY_NAME_H

#include "backend/discovery/resolve.h"

#define LB_NAME_LOOKUPS_MAX 32u
/* Shortest time between two lookups of a name, however short the TTL of an answer is. */
#define LB_NAME_SHORTEST_MS 1000u

struct lb_names;
struct lb_name;

/* What a lookup has changed. */
enum lb_name_event {
	LB_NAME_CHANGED,   /* the name has other addresses now */
	LB_NAME_FAILED,    /* a lookup failed, unlike the last one, or for other SRV targets */
	LB_NAME_RECOVERED, /* a lookup succeeded again; CHANGED follows if the addresses are new */
};

struct lb_names_opts {
	struct lb_loop *loop;
	/*
	 * Called by the loop's thread. <cause> is set for LB_NAME_FAILED only. Must not remove a
	 * name.
	 */
	void (*event)(void *owner, enum lb_name_event event, const char *cause);
	/* Called at the end of each lookup, after its events. Must not remove a name. */
	void (*asked)(void *owner, bool good);
};

/* Returns 0 or -ENOMEM. */
int lb_names_new(struct lb_names **ret, const struct lb_names_opts *opts);
/* Removes all names and frees <*names>. Does nothing for NULL inside. */
void lb_names_free(struct lb_names **names);

/*
 * Adds <host>, which must outlive the name. For <port> 0 see lb_config_is_srv(). All of
 * these are used, and all addresses of a Kubernetes service. The name has no addresses yet, and is
 * looked up in the next event-loop iteration. Returns 0 or -ENOMEM.
 */
int lb_name_add(struct lb_names *names, const char *host, uint16_t port,
		const struct lb_resolve_config *config, void *owner, struct lb_name **ret);
/* Removes the name. No event comes for it any more. Does nothing for NULL inside. */
void lb_name_remove(struct lb_name **pn);
/*
 * Gives the name a new owner and <config>, which may differ from the previous one in its times
 * only.
 */
void lb_name_move(struct lb_name *n, void *owner, const struct lb_resolve_config *config);
/*
 * Returns the number of addresses in use; *ret is valid until the next event. They are sorted by
 * rank and address, those of SRV records with weight 0 last in their rank.
 */
uint32_t lb_name_addresses(const struct lb_name *n, const struct lb_resolved **ret);
/* Whether DNS has ever told the addresses of the name, or that it has none. */
bool lb_name_is_known(const struct lb_name *n);
/* Returns why the last lookup has failed; NULL: it has not. */
const char *lb_name_cause(const struct lb_name *n);

/*
 * The name may have other addresses now, for example because connections fail. Looks it up at once,
 * or LB_NAME_SHORTEST_MS after the last lookup.
 */
void lb_name_hurry(struct lb_name *n);
/* Whether <addr> is used alone for its host, which has other addresses for when it fails. */
bool lb_name_can_avoid(const struct lb_name *n, const struct lb_addr *addr);
/* If it can, the name does not use <addr> any more, which has failed. CHANGED follows at once. */
void lb_name_avoid(struct lb_name *n, const struct lb_addr *addr);
/* Whether the name uses all addresses of a host until one of them works. */
bool lb_name_is_searching(const struct lb_name *n);
/* While the name is searching: <addr> works, so only this one is used. CHANGED follows at once. */
void lb_name_prefer(struct lb_name *n, const struct lb_addr *addr);

/* What a name asks DNS, and the last answer. */
struct lb_name_state {
	const char *host;
	uint16_t port;
	const struct lb_resolve_config *config;
	const struct lb_srv_memory *memory; /* NULL: no lookup has succeeded */
	bool fails;                         /* the last lookup has failed as a whole */
};

typedef void (*lb_name_fn)(void *arg, struct lb_name *n, const struct lb_name_state *state);

void lb_names_each(struct lb_names *names, lb_name_fn fn, void *arg);
/*
 * Gives the name the last answer of a previous daemon, which used the <count> addresses <used>.
 * CHANGED follows at once. Returns 0 or -ENOMEM.
 */
int lb_name_restore(struct lb_name *n, const struct lb_srv_memory *memory,
		    const struct lb_addr *used, uint32_t count);
/* Marks the name as awaited until one of its lookups succeeds, at least in part. */
void lb_name_await(struct lb_name *n);
bool lb_name_is_awaited(const struct lb_name *n);

#endif
