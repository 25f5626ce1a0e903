/* SPDX-License-Identifier: MIT */
/*
 * Gives the threads of this node access to the limits that nodes share (cluster/share). Workers ask
 * for tokens and connections. The cluster's thread passes on messages and changes of the
 * membership.
 *
 * Any thread may call these functions unless a comment says otherwise. They hold a lock for about a
 * microsecond, and send nothing under it. Time is an argument, on CLOCK_MONOTONIC.
 */
#ifndef LB_CLUSTER_LIMITS_H
#define LB_CLUSTER_LIMITS_H

#include "base/list.h"
#include "cluster/share.h"

/* Maximum number of shared keys. Clients beyond it get this node's own quota. */
#define LB_LIMITS_KEYS_MAX LB_QUOTAS_MAX

struct lb_limits;

struct lb_limits_params {
	uint64_t self; /* id of this node */
	uint32_t session;
	uint32_t nodes_min; /* smallest number of nodes that limits are divided by */
	uint32_t nodes_max;
	size_t section_max;
};

/* Returns 0, -EINVAL or -ENOMEM. */
int lb_limits_new(struct lb_limits **ret, const struct lb_limits_params *params, uint64_t now_us);
/* No thread may use *l any more. Does nothing if *l is NULL. */
void lb_limits_free(struct lb_limits **l);

/* See lb_share_move(). */
void lb_limits_move(struct lb_limits *l, const struct lb_share_home *to);

/* Number of nodes that limits are divided by. Takes no lock. */
uint32_t lb_limits_size(const struct lb_limits *l);

struct lb_limits_ask {
	struct lb_share_ask share;
	/* the caller's own bucket has a token, which counts while the key is not shared */
	bool has;
};
/*
 * Takes a token of each of <asks>, or none at all. Returns <count> on success, else the index of
 * the first ask without a token; *until_us then is the latest time to ask again.
 */
size_t lb_limits_take(struct lb_limits *l, const struct lb_limits_ask *asks, size_t count,
		      uint64_t now_us, uint64_t *until_us);

/* See lb_share_name(). */
void lb_limits_name(struct lb_limits *l, const struct lb_share_ask *ask, uint64_t now_us);
/* See lb_share_missed(). */
void lb_limits_missed(struct lb_limits *l, const struct lb_share_ask *ask, uint32_t count);

/* --- connections ------------------------------------------------------------------------------ */

/*
 * Counts the connections of a rule. Its functions are called with the lock of lb_limits held. They
 * may take their own locks for a moment, and call lb_limits_follow() only. So no caller of these
 * functions may hold one of those locks.
 */
struct lb_limits_holder {
	struct lb_list node;
	char rule[LB_SHARE_RULE_MAX];
	enum lb_share_kind kind;
	/* See lb_share_params.use. */
	void (*use)(struct lb_limits_holder *h, const struct lb_share_label *label, uint32_t max,
		    struct lb_share_use *ret);
	/*
	 * Called before <use>, in each tick and by lb_limits_apply(). Calls lb_limits_follow() for
	 * the keys that are near this node's quota. With <strangers>, it does so for all keys:
	 * other nodes have asked for keys that may be among them.
	 */
	void (*look)(struct lb_limits_holder *h, struct lb_limits *l, bool strangers,
		     uint64_t now_us);
};

/* Adds <h>, which stays in use until it is removed. */
void lb_limits_add_holder(struct lb_limits *l, struct lb_limits_holder *h);
/* Removes <h>. Does nothing if it was not added. */
void lb_limits_remove_holder(struct lb_limits *l, struct lb_limits_holder *h);
/*
 * Tells all holders their shares, without waiting for a tick. A new holder or backend assumes the
 * whole own quota, which other nodes may have borrowed already.
 */
void lb_limits_apply(struct lb_limits *l, uint64_t now_us);

/* The own quota of one node for <limit>, without leased quota. Takes no lock. */
uint32_t lb_limits_own(const struct lb_limits *l, uint32_t limit);
/*
 * Returns whether the key of <ask> is shared. With <near>, the own quota is nearly used, and the
 * function starts to share the key.
 */
bool lb_limits_follow(struct lb_limits *l, const struct lb_share_ask *ask, bool near,
		      uint64_t now_us);

enum lb_limits_verdict {
	LB_LIMITS_TAKEN,
	LB_LIMITS_NEAR, /* taken, and the own quota is nearly used: start to share the key */
	LB_LIMITS_REFUSED,
};

/*
 * Asks for one more connection. <take> decides: <max> is the number of connections allowed now, and
 * <shared> says that <use> will announce changes of it. <take> may be called twice; the last answer
 * is returned.
 */
enum lb_limits_verdict
lb_limits_connect(struct lb_limits *l, const struct lb_share_ask *ask, uint64_t now_us,
		  enum lb_limits_verdict (*take)(void *arg, uint32_t max, bool shared), void *arg);

/* --- the cluster's thread --------------------------------------------------------------------- */

/* See the functions lb_share_*() with the same names in share.h. */
int lb_limits_join(struct lb_limits *l, uint64_t id, uint64_t now_us);
void lb_limits_silent(struct lb_limits *l, uint64_t id);
void lb_limits_withdraw(struct lb_limits *l, uint64_t id, uint64_t now_us);
void lb_limits_receive(struct lb_limits *l, uint64_t id, const uint8_t *bytes, size_t len,
		       uint64_t now_us);
/* To be called every LB_SHARE_TICK_MS. Calls <say> for at most LB_SHARE_FANOUT nodes. */
void lb_limits_tick(struct lb_limits *l, uint64_t now_us,
		    void (*say)(void *arg, uint64_t id, const uint8_t *bytes, size_t len),
		    void *arg);

/* --- reports ---------------------------------------------------------------------------------- */

struct lb_limits_report {
	struct lb_share_counts counts;
	uint32_t size;
	uint32_t keys; /* number of keys that are shared, or were a short time ago */
	/*
	 * By how much the nodes together may currently exceed a limit: its rate and burst in parts
	 * per million, and a number of connections.
	 */
	uint64_t excess_ppm, excess;
};

/* Reads the current state. Calls <fn>, unless it is NULL, for each key. */
void lb_limits_look(struct lb_limits *l, uint64_t now_us, struct lb_limits_report *report,
		    void (*fn)(void *arg, const struct lb_share_view *view), void *arg);

#endif
