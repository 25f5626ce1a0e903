/* SPDX-License-Identifier: MIT */
/*
 * Makes sure that the graft program stays attached. Others may detach it: a script that clears the
 * filters, a new qdisc, `bpftool link detach`. Others may also attach programs that run before it
 * and keep packets from it. Only the thread that calls lb_graft_table_follow() uses these
 * functions.
 */
#ifndef LB_KERNEL_GRAFT_GUARD_H
#define LB_KERNEL_GRAFT_GUARD_H

#include <stdbool.h>
#include <stdint.h>

struct lb_graft_table;

struct lb_graft_guard {
	int timer_fd;     /* for checks: the kernel sends no notifications of tcx */
	uint32_t doubted; /* interface whose grafts may have missed packets; 0: several */
	uint64_t doubted_until_ms;
	bool suffered; /* lb_graft_guard_follow() has yet to report a doubt */
	uint64_t lost; /* times that others have detached the program; atomic */
};

/* Called by lb_graft_attach_open(). 0 or -errno; <timer_fd> is to be closed in either case. */
int lb_graft_guard_open(struct lb_graft_table *t);

/*
 * Checks <ifindex> of the struct lb_graft_table <table>, or with 0 every interface. Attaches the
 * program again where it is missing, and notes how many programs run before it.
 */
void lb_graft_guard_check(void *table, uint32_t ifindex);
/*
 * Checks every interface, once a second. True when grafts may have missed packets since the last
 * call: see lb_graft_table_doubts().
 */
bool lb_graft_guard_follow(struct lb_graft_table *t);

#endif
