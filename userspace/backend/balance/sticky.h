/* SPDX-License-Identifier: MIT */
/*
 * The sticky clients of one or more rules: which backend each one has. Every flow holds its client.
 * A client without flows is idle. It is forgotten after `ttl_ms`, or when the table is full.
 * Two first connections agree, also in two rules: see lb_sticky_move().
 *
 * A move is on trial until the new backend has served the client. The client's other flows follow
 * it at once. If the trial fails or is given up, the client is back at its *proven* backend.
 *
 * A backend is named by lb_sticky_identity(), which reloads and upgrades do not change.
 *
 * This file knows no descriptor, session or clock. Any thread may call its functions. The table's
 * lock is taken after the pool's.
 */
#ifndef LB_BALANCE_STICKY_H
#define LB_BALANCE_STICKY_H

#include <lb/sticky.h>

#include "backend/pool.h"
#include "base/hash_table.h"

struct lb_sticky;

struct lb_sticky_client {
	uint64_t backend; /* atomic: an identity; 0: the client has no backend */
	uint64_t held_ms; /* atomic: when its latest flow began */
	uint32_t index;   /* atomic: where select.c last found that backend; only a hint */
	bool failed;      /* atomic: the proven backend has failed it since it last served it */
	/* The table's lock protects the rest. */
	bool listed;   /* false: it only waits for the end of its flows */
	bool mirrored; /* mirrors may have it */
	uint32_t flows;
	uint32_t connecting; /* flows between lb_sticky_connects() and its end */
	uint64_t proven;     /* the identity that has served it last; or 0 */
	uint64_t trial;      /* the identity of its latest move, which may have failed; or 0 */
	struct lb_sticky *table;
	struct lb_hash_item item; /* its key is an lb_mapped_ip */
	struct lb_list node;      /* among the busy clients, or among the idle ones */
	uint64_t idle_ms;         /* when its last flow ended */
};

/* Whether <config> makes all clients one. */
static inline bool lb_sticky_joins_all(const struct lb_sticky_config *config)
{
	return config->enabled && !config->ipv4_prefix && !config->ipv6_prefix;
}

/* How the table of <rule> names backends. Rules that share a table have different ports. */
static inline enum lb_hash_by lb_sticky_naming_of(const struct lb_rule_config *rule)
{
	if (!rule->sticky.table)
		return LB_HASH_BY_ADDR;
	return rule->hash_by == LB_HASH_BY_NAME ? LB_HASH_BY_NAME : LB_HASH_BY_HOST;
}

/* Makes a table that remembers no client before lb_sticky_configure(). Returns 0 or -errno. */
int lb_sticky_new(struct lb_sticky **ret, enum lb_hash_by naming);
/* Frees all clients too, also those that are held. Does nothing for NULL inside. */
void lb_sticky_free(struct lb_sticky **t);
/* Applies the keys of <rule>. Other prefixes, or `enabled: false`, empty the table. */
void lb_sticky_configure(struct lb_sticky *t, const struct lb_rule_config *rule, uint64_t now_ms);
uint64_t lb_sticky_identity(const struct lb_sticky *t, const struct lb_backend *b);
/* Whether a flow or a mirror still refers to the table. */
bool lb_sticky_is_held(struct lb_sticky *t);
/* Whether the prefixes make all clients one sticky client. */
bool lb_sticky_is_one_client(const struct lb_sticky *t);

/* --- flows ------------------------------------------------------------------------------------ */

/*
 * Counts a flow of the client at <addr>. A client that is new gets the backend <has>, which may be
 * NULL. Returns NULL if the client cannot be remembered.
 */
struct lb_sticky_client *lb_sticky_hold(struct lb_sticky *t, const struct lb_addr *addr,
					const struct lb_backend *has, uint64_t now_ms);
/* The flow has ended. Does nothing for NULL inside. */
void lb_sticky_release(struct lb_sticky_client **c, uint64_t now_ms);
/* A flow that has never held its client has ended. */
void lb_sticky_touch(struct lb_sticky *t, const struct lb_addr *addr, uint64_t now_ms);

/* Makes <b> the client's backend, on trial. */
void lb_sticky_bind(struct lb_sticky_client *c, const struct lb_backend *b);
/* The same, unless another rule has given the client a third backend since it had <from>. */
bool lb_sticky_move(struct lb_sticky_client *c, uint64_t from, const struct lb_backend *b);
/* Whether the client has a flow beside that of the caller. */
bool lb_sticky_has_other_flows(struct lb_sticky_client *c);
/*
 * The backend with <identity> has failed the client. That ends its trial. The client keeps a proven
 * backend, unless it <forgets> it.
 */
void lb_sticky_failed(struct lb_sticky_client *c, uint64_t identity, bool forgets);
/*
 * Whether the client's flows go to a proven backend that has failed it since it last served it.
 * They get one more try elsewhere. Else a dead backend could use up their retries for ever.
 */
bool lb_sticky_is_failing(struct lb_sticky_client *c);
/* Enclose a TCP flow's search for a backend. No trial outlasts the client's last search. */
void lb_sticky_connects(struct lb_sticky_client *c);
void lb_sticky_connects_end(struct lb_sticky_client *c);
/* Makes <b> the client's proven backend, unless the client has moved on from it. */
void lb_sticky_prove(struct lb_sticky_client *c, const struct lb_backend *b);
/* The same for a backend that has accepted a TCP connection. Also tells the client's mirror. */
void lb_sticky_served(struct lb_sticky_client *c, const struct lb_backend *b, uint64_t now_ms);

/* --- operators -------------------------------------------------------------------------------- */

/* A client that has a backend. Also the format in which the next daemon gets it. */
struct lb_sticky_record {
	lb_mapped_ip key;
	uint64_t backend;
	uint64_t idle_ms; /* when its last flow ended; with flows: the time of the record */
	uint32_t flows;
	uint32_t bits; /* of <key> */
};

struct lb_sticky_filter {
	const struct lb_prefix *clients; /* those that overlap this prefix; NULL: all */
	const uint64_t *backends; /* those that have or may return to one of these; NULL: all */
	size_t backends_count;
};

/*
 * These two return the number of clients that <which> selects. The first one copies up to <max> of
 * them, in no order. The second one takes their backends from them. Flows wait only for a small
 * part of the walk.
 */
size_t lb_sticky_list(struct lb_sticky *t, const struct lb_sticky_filter *which, uint64_t now_ms,
		      struct lb_sticky_record *ret, size_t max);
size_t lb_sticky_clear(struct lb_sticky *t, const struct lb_sticky_filter *which, uint64_t now_ms);
/*
 * Fills *ret with a copy of the client at <addr>, as lb_sticky_hold() would return it. The table
 * does not change, and the copy is only for lb_select_foresee(). False: the client has no backend.
 */
bool lb_sticky_peek(struct lb_sticky *t, const struct lb_addr *addr, uint64_t now_ms,
		    struct lb_sticky_client *ret);
/* Whether any client has the backend with <identity>. */
bool lb_sticky_uses(struct lb_sticky *t, uint64_t identity, uint64_t now_ms);

struct lb_sticky_counts {
	uint64_t clients;   /* that have a backend */
	uint64_t overflows; /* clients that a full table forgot early, or did not take */
};
struct lb_sticky_counts lb_sticky_count(struct lb_sticky *t, uint64_t now_ms);

/* --- upgrades --------------------------------------------------------------------------------- */

/* Makes an array of all clients, the most recent ones first. Returns 0 or -ENOMEM. */
int lb_sticky_save(struct lb_sticky *t, uint64_t now_ms, struct lb_sticky_record **ret,
		   size_t *count);
/*
 * Adds the clients of such an array, as far as they fit the table's size and prefixes. The array
 * may name the backends of <pool> in another way than the table. <pool> may be NULL.
 * <overrides>: a record replaces the backend that its client has here. Returns 0 or -ENOMEM.
 */
int lb_sticky_restore(struct lb_sticky *t, const struct lb_sticky_record *all, size_t count,
		      struct lb_pool *pool, bool overrides);

/* --- the path `nat` --------------------------------------------------------------------------- */

/* Keeps one rule's notes (lb/sticky.h). Its functions are called under the table's lock. */
struct lb_sticky_mirror {
	/* Voids all notes. Those that follow have keys with these prefixes. */
	void (*reset)(struct lb_sticky_mirror *m, const struct lb_sticky_config *config);
	void (*put)(struct lb_sticky_mirror *m, const lb_mapped_ip key, const struct lb_backend *b,
		    uint64_t until_ms);
	void (*drop)(struct lb_sticky_mirror *m, const lb_mapped_ip key);
	const struct lb_pool *pool; /* of the rule */
	struct lb_sticky *table;    /* set by lb_sticky_set_mirror() */
	struct lb_list node;        /* among the mirrors of <table> */
};
/* Resets <m>, and lets it follow <t>. NULL: it follows none, and no call is under way on return. */
void lb_sticky_set_mirror(struct lb_sticky *t, struct lb_sticky_mirror *m);

#endif
