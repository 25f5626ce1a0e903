/* SPDX-License-Identifier: MIT */
/*
 * Ejects a backend because its flows fail: `failures` of them within `window_ms` eject it for
 * `eject_ms`. With `backoff`, each further ejection in a row lasts twice as long, up to 64 times
 * `eject_ms`. The row ends when the backend has worked for as long as it was ejected. The caller
 * decides whether a backend may be ejected at all.
 *
 * A client may have caused a failure itself: a server resets clients that send it nonsense. So each
 * client counts once within the window, and the failures of a single client never eject a backend.
 *
 *        IN --failures: lb_passive_note() returns true--> lb_passive_eject() --> OUT
 *        OUT --the time is over, or the backend works--> lb_passive_return() --> IN
 *
 * This file knows no descriptor and no clock. The owner's thread only.
 */
#ifndef LB_BACKEND_PASSIVE_HEALTH_H
#define LB_BACKEND_PASSIVE_HEALTH_H

#include "config/config.h"

struct lb_passive_failure {
	uint64_t at_ms;
	uint64_t client; /* hash of the client that may have caused it; 0: no client can have */
};

struct lb_passive {
	struct lb_passive_failure *last; /* the last failures, a ring buffer; owned */
	uint32_t next;                   /* index of the oldest failure in <last> */
	bool out;
	uint64_t since_ms; /* out: when the ejection began; 0: under another daemon */
	uint64_t until_ms; /* out: when the ejection ends; in: when the row of ejections ends */
	uint32_t times;    /* ejections in a row */
};

/* Returns 0 or -ENOMEM. */
int lb_passive_init(struct lb_passive *p, const struct lb_passive_health_config *config);
void lb_passive_fini(struct lb_passive *p);

/*
 * A flow has failed; <client> as in struct lb_passive_failure. Returns true if the backend should
 * be ejected.
 */
bool lb_passive_note(struct lb_passive *p, const struct lb_passive_health_config *config,
		     uint64_t client, uint64_t now_ms);
/*
 * Ejects the backend. Returns for how long, in milliseconds. <never_worked>: it has served no
 * client since its last ejection, so the row goes on, however long ago that was.
 */
uint64_t lb_passive_eject(struct lb_passive *p, const struct lb_passive_health_config *config,
			  bool never_worked, uint64_t now_ms);
/*
 * Takes over an ejection from another daemon: it ends at <until_ms> and is the <times>th in a row.
 */
void lb_passive_restore(struct lb_passive *p, uint32_t times, uint64_t until_ms);
/* Ends an ejection. Forgets the failures, but not the number of ejections in a row. */
void lb_passive_return(struct lb_passive *p, const struct lb_passive_health_config *config,
		       uint64_t now_ms);

/* Returns how many of <total> backends may be ejected at the same time: never all of them. */
uint32_t lb_passive_most(const struct lb_passive_health_config *config, uint32_t total);

#endif
