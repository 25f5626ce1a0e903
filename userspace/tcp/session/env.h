/* SPDX-License-Identifier: MIT */
/* The environment that a worker provides to its sessions. */
#ifndef LB_TCP_SESSION_ENV_H
#define LB_TCP_SESSION_ENV_H

#include "backend/balance/queue.h"
#include "base/fd_budget.h"
#include "base/slab.h"
#include "flow/account/account.h"
#include "rule/rule.h"
#include "tcp/session/handshake_row.h"
#include "tcp/session/recheck.h"
#include "tcp/session/walk.h"
#include "tcp/session/way_back_probes.h"
#include "tcp/sockets/carrier.h"

struct lb_flow_table;
struct lb_steer;
struct lb_udp;

/* Whether the kernel can encrypt what is sent over TLS (kTLS). */
enum lb_ktls { LB_KTLS_UNTRIED, LB_KTLS_MISSING, LB_KTLS_IN_SERVICE };

/* Counts and limits of flows that all workers share. */
struct lb_flow_limits {
	struct lb_fd_budget fds; /* counts the sessions */
	struct lb_flow_stores stores;
	struct lb_nat *nat; /* the tables of the path `nat`; NULL: it is off */
	uint32_t paused;    /* atomic: listeners that have paused accepting */
	enum lb_ktls ktls;  /* atomic */
	/* Atomic. NULL: no configuration has had `source: client`. */
	const struct lb_steer *steer;
	/*
	 * The environments of all workers, set when the workers start. <envs_count> is 0 when
	 * workers do not ask each other before a limit refuses a client (recheck.h).
	 */
	struct lb_flow_env *const *envs;
	uint32_t envs_count;
};

/* The environment that a worker provides to its sessions. */
struct lb_flow_env {
	struct lb_carrier_env carrier;
	struct lb_flow_limits *limits;
	struct lb_account account;
	struct lb_slab slab;
	struct lb_slab shares; /* struct lb_bandwidth_share, for flows with a bandwidth limit */
	struct lb_handshake_row handshakes;
	struct lb_recheck recheck;
	struct lb_way_back_probes probes;
	struct lb_list sessions;          /* struct lb_session, oldest first */
	struct lb_flow_store store;       /* of <sessions> */
	struct lb_list walks;             /* struct lb_walk: all walks over <sessions> */
	struct lb_walk stalled;           /* how far passive.c has looked */
	struct lb_timer stalled_look;     /* passive.c's; it runs while there are sessions */
	struct lb_flow_table *flow_table; /* NULL: the worker has no shard */
	struct lb_udp *udp;               /* the last worker may have it; NULL in the others */
	struct lb_wakeup_queue wakeups;   /* sessions whose wait for a backend is over */
};

#endif
