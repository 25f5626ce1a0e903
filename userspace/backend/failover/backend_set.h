/* SPDX-License-Identifier: MIT */
/*
 * The backends of one rule. Each entry of `backends` is an address or a name, and a name may stand
 * for several addresses, which change. The rule's pool has a backend for each address. A backend
 * whose address is gone leaves the pool, and its flows live on.
 *
 * The loop's thread only (backends.h), or before it runs.
 */
#ifndef LB_FAILOVER_BACKEND_SET_H
#define LB_FAILOVER_BACKEND_SET_H

#include "backend/discovery/name.h"
#include "backend/failover/health.h"
#include "backend/source/ports.h"
#include "tcp/session/env.h"

struct lb_drains;
struct lb_same_host;
struct lb_backend_set;

/* What all backend sets share. All pointers are borrowed. */
struct lb_backend_set_env {
	struct lb_loop *loop;
	struct lb_names *names;
	struct lb_health_service *health; /* NULL: nothing is watched yet */
	struct lb_drains *drains;         /* NULL: nothing is watched yet */
	struct lb_resets *resets;         /* NULL: nothing is watched yet */
	struct lb_same_host *same_host;   /* NULL: same_host_bypass is not in service */
	struct lb_graft_config graft;     /* has the range of local ports for grafts */
	struct lb_port_pool *ports;
	uint32_t pending; /* number of names whose first look-up has not ended */
	/* NULL, or called in the loop when the last pending name has been looked up. */
	void (*ready)(struct lb_backend_set_env *env);
	void (*changed)(void *arg); /* see lb_backends_opts */
	void *arg;
	/* The watch of the first backends has begun. Until then, all of them only seem to be up. */
	bool has_begun;
	bool runs; /* the workers run: changes are worth a line in the log */
};

/* The options for lb_names_new(). The owner of each name is an entry of a backend set. */
extern const struct lb_names_opts lb_backend_set_names_opts;

/*
 * Builds the entries of <config>, which <rule> has or will have. <old> is the set of the rule in
 * service; NULL: there is none. Entries that are in both sets stay as they are, and are not looked
 * up again. The new set is not in force yet. Returns 0 or -ENOMEM.
 */
int lb_backend_set_new(struct lb_backend_set **ret, struct lb_backend_set_env *env,
		       const struct lb_rule *rule, const struct lb_rule_config *config,
		       struct lb_backend_set *old);
/*
 * Frees the set. If the set was never in force, its new names and entries are freed too. The pool
 * stays as it is. NULL is fine.
 */
void lb_backend_set_free(struct lb_backend_set **pr);
/*
 * Returns the first entry that must have an address and has none; NULL: there is none. *cause says
 * why, in a few words. Call this when env->pending is 0.
 */
const struct lb_pool_entry *lb_backend_set_missing(const struct lb_backend_set *r,
						   const char **cause);

/*
 * Puts the set into force in place of <old>, which is freed (NULL: there was none). rule->config is
 * the new one already. <checks_changed>: the configuration of its health checks has changed.
 * Returns 0, or -ENOMEM: then a timer tries again.
 */
int lb_backend_set_commit(struct lb_backend_set *r, struct lb_backend_set **old,
			  bool checks_changed);
/*
 * Whether the set, which is in force, is as good as a new one if no key of its rule changes. It is
 * not if a new set would have other addresses, or would be refused for lack of one.
 */
bool lb_backend_set_can_stay(const struct lb_backend_set *r);
/*
 * Keeps the set in force for the new rule->config, whose keys are all the same as before. The pool
 * and its table stay as they are. <checks_changed>: the password of its health checks has changed.
 * Returns 0 or -ENOMEM.
 */
int lb_backend_set_keep(struct lb_backend_set *r, bool checks_changed);
/*
 * Brings the rule's pool up to date with the set. Returns 0, or -ENOMEM: then a timer tries again.
 */
int lb_backend_set_apply(struct lb_backend_set *r);
/*
 * A backend of the set, which is in force, shows signs of having failed. If its name has other
 * addresses now, or more than one, the pool follows later: it does not change within the call.
 */
void lb_backend_set_failed(struct lb_backend_set *r, struct lb_backend *b,
			   enum lb_health_sign sign);
/* Before the commit of <r>: remembers the entries that only <old> has (dropped.h). */
void lb_backend_set_note_dropped(const struct lb_backend_set *r, struct lb_backend_set *old);
/*
 * The rule is not served any more: ends the watch of its backends, which stay in the pool. Returns
 * whether the state of one of them matters: see lb_dropped_note().
 */
bool lb_backend_set_retire(struct lb_backend_set *r);
/*
 * Takes all backends out of the pool of <rule>, which has no flow any more. If memory is short, the
 * backends stay there.
 */
void lb_backend_set_empty(struct lb_backend_set_env *env, const struct lb_rule *rule);
/*
 * Whether a name is awaited (lb_name_await()); or DNS has never answered for a name, and the set
 * has no address but those of backups.
 */
bool lb_backend_set_lacks_answer(const struct lb_backend_set *r);
/* Returns how many entries of the set are names. */
uint32_t lb_backend_set_names_count(const struct lb_backend_set *r);

#endif
