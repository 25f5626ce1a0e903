/* SPDX-License-Identifier: MIT */
/*
 * The state of the process. It has two members, because a takeover may come at any step of a stop,
 * and a stop after a takeover. Pure: lb_service_step() keeps the state.
 */
#ifndef LB_SERVICE_PROCESS_H
#define LB_SERVICE_PROCESS_H

#include <stdint.h>

/* Whose the service is. A start that fails never reaches OWNER. */
enum lb_role {
	LB_ROLE_STARTING,
	LB_ROLE_TAKING_OVER, /* the process starts while the previous daemon serves */
	LB_ROLE_COMMITTED,   /* that daemon has stopped accepting, and the start cannot fail */
	LB_ROLE_OWNER,
	LB_ROLE_FROZEN, /* grafts, pins and links are released, but may still come back */
	LB_ROLE_FORMER, /* they belong to the next daemon, which need not have started yet */
};

/* How far the stop has come. Steps may be skipped, but none is undone. */
enum lb_stop {
	LB_STOP_NONE,
	LB_STOP_ANNOUNCED,   /* /readyz fails, and clients are still accepted */
	LB_STOP_WITHDRAWING, /* the drain time runs too, while the node waits for its heir */
	LB_STOP_DRAINING,    /* the listeners are closed */
	LB_STOP_HALTED,      /* the workers have ended */
};

/* All zero at first. The alignment lets threads read both members with one atomic load. */
struct lb_process {
	_Alignas(2) uint8_t role; /* enum lb_role */
	uint8_t stop;             /* enum lb_stop */
};

enum lb_process_event {
	LB_ON_TAKE_OVER,
	LB_ON_COMMIT,
	LB_ON_UP,
	LB_ON_FREEZE,
	LB_ON_THAW, /* the next daemon's takeover has failed */
	LB_ON_HAND_OVER,
	LB_ON_ANNOUNCE,
	LB_ON_WITHDRAW,
	LB_ON_DRAIN,
	LB_ON_QUIT, /* a stop without a drain, because the flows stay in the kernel */
	LB_ON_HALTED,
	LB_ON_MAX_
};

enum lb_process_action {
	/* lb_service_step() does these. */
	LB_DO_RELEASE = 1 << 0,
	LB_DO_RECLAIM = 1 << 1,
	LB_DO_TIME_UPGRADE = 1 << 2, /* start `upgrade_drain_ms` */
	LB_DO_TIME_STOP = 1 << 3,    /* start `drain_ms` */
	/* daemon/stop.c does these. */
	LB_DO_VACATE = 1 << 4, /* tell a daemon that stands by to serve again */
	LB_DO_WITHDRAW = 1 << 5,
	LB_DO_DRAIN = 1 << 6, /* close the listeners, and drain all flows */
	LB_DO_QUIT = 1 << 7,  /* empty the backlogs, and close the listeners */
};

struct lb_process_step {
	struct lb_process next;
	unsigned int actions; /* enum lb_process_action */
};

/* An event that does not fit the state changes nothing, and has no actions. */
struct lb_process_step lb_process_step(struct lb_process now, enum lb_process_event event);

#endif
