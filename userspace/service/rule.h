/* SPDX-License-Identifier: MIT */
/*
 * A rule's life. A rule or SNI route is built in a free element of service->rules, changed by
 * reloads while it serves, retired when the configuration has it no more, and freed when its last
 * flow has ended. Until then a reload may bring it back. Main thread.
 */
#ifndef LB_SERVICE_RULE_H
#define LB_SERVICE_RULE_H

#include "rule/router.h"
#include "service/parts/admission.h"
#include "service/recognise.h"
#include "service/tls.h"
#include "tcp/session/env.h"

struct lb_service;

/* --- build ------------------------------------------------------------------------------------ */

/* Builds what <rule>, in a free element, needs to serve <config>. 0, or -errno after a message. */
int lb_rule_build(struct lb_rule *rule, const struct lb_rule_config *config);
/*
 * Finds the rule or route of lb_config_all_at(config, i), with the TLS contexts that it has for
 * <config>. For a rule, *router is where its router belongs.
 */
typedef struct lb_route_choice (*lb_rule_at_fn)(void *arg, size_t i, struct lb_router ***router);
/*
 * Builds the routers by which the rules of <config> choose a client's route. All rules and
 * routes have their indexes. 0 or -ENOMEM.
 */
int lb_rule_build_routers(const struct lb_config *config, lb_rule_at_fn rule_at, void *arg);

/* --- listeners -------------------------------------------------------------------------------- */

/*
 * Opens a listening socket for <config> at <addr>, one of its addresses. <exclusive>: see
 * lb_accept_open(). Returns the descriptor, or -errno.
 */
int lb_rule_open_listener(const struct lb_rule_config *config, const struct lb_addr *addr,
			  bool exclusive);
/*
 * Returns the largest segment that clients of <rule> may send if its flows are to be grafted; 0:
 * any. Asks the kernel for the route to each backend, so the pools of the rule and of its routes
 * must be filled.
 */
int lb_rule_segment(const struct lb_service *s, const struct lb_rule *rule);

/* --- change ----------------------------------------------------------------------------------- */

/* What a reload changes in a rule or SNI route. */
struct lb_rule_change {
	struct lb_rule *rule; /* the rule in service, a retired one, or a new one */
	const struct lb_rule_config *config;
	bool added;            /* the rule is new */
	bool renamed;          /* it has had another name */
	bool unchanged;        /* it is in service, and all its keys stay as they are */
	bool gains_flows;      /* UDP flows of other rules may move to it with their address */
	bool checks_changed;   /* the configuration of its health checks has changed */
	bool timeouts_changed; /* its timeouts have changed; known after the commit */
	/*
	 * The rule has its first limit for the connections of a client, so the open flows are to be
	 * counted; known after the commit.
	 */
	bool counts_clients;
	/* The new parts; after the commit the old ones. */
	struct lb_admission_change admission;
	struct lb_tls_change tls;
	struct lb_router *router;
	struct lb_config_ref *source; /* after the commit: that of a rule that has returned */
	/* Limits of a kind that the rule has not had yet; after the commit NULL. */
	struct lb_client_connection_limit *client_connection_limit;
	struct lb_bandwidth_limit *bandwidth_limit;
	/* The table that the rule is to have; borrowed from service/sticky.h. */
	struct lb_sticky *sticky;
};

/*
 * Finds out which rules of <fresh> the service has, in service or retired. Returns 0 or -ENOMEM.
 * Other threads may call this while they hold the service.
 */
int lb_rule_recognise(struct lb_kinship *k, const struct lb_service *s,
		      const struct lb_config *fresh);
/*
 * Prepares the change to the outline <is> of that call, and does everything that may fail. <of>:
 * the rule whose SNI route this is; NULL: this is a rule. Returns 0, or -errno after a message.
 * Call lb_rule_change_fini() in either case.
 */
int lb_rule_prepare(struct lb_service *s, struct lb_rule_change *c, const struct lb_rule *of,
		    const struct lb_outline *is);
/* Undoes lb_rule_prepare(): frees the element of a rule that was added. */
void lb_rule_abort(struct lb_service *s, struct lb_rule_change *c);
/*
 * Brings the change into force for new connections, except for routes and TLS. The service is held,
 * and rule->config is still the old one. Workers may read the old parts until each of them has
 * ended its event-loop iteration.
 */
void lb_rule_commit(struct lb_service *s, struct lb_rule_change *c);
/* Brings routes and TLS into force. Call this when all pools have their new backends. */
void lb_rule_commit_router(struct lb_rule_change *c);
void lb_rule_change_fini(struct lb_rule_change *c);

/* --- retire and free -------------------------------------------------------------------------- */

/*
 * Retires <rule>, which is not in the configuration, unless an earlier reload has done that. It
 * keeps all its parts until its flows have ended. They have no deadline while it is <merged> into
 * another rule. The service is held.
 */
void lb_rule_retire(struct lb_service *s, struct lb_rule *rule, bool merged);
/* Returns how long the flows of <rule> have if it is, or stays, removed. The service is held. */
uint64_t lb_rule_drain_left_ms(const struct lb_service *s, const struct lb_rule *rule);
/*
 * Returns the edits of all rules at the time when <rule> was retired; NULL: its drain time is over.
 * The service is held.
 */
const struct lb_config_edits *lb_rule_last_edits(const struct lb_service *s,
						 const struct lb_rule *rule);
/*
 * Frees retired rules whose flows have ended, and cuts the flows of those whose timeouts.drain_ms
 * is over. Returns true when retired rules are left: then call this again soon.
 */
bool lb_rule_free_retired(struct lb_service *s);
/* Frees all parts of <rule>, and its element. It has no flow, and no thread looks at it. */
void lb_rule_free(struct lb_service *s, struct lb_rule *rule);

#endif
