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
	_Atomic uint32_t doubted; /* interface whose grafts may have missed packets; 0: several */
	_Atomic uint64_t doubted_until_ms;
	uint64_t lost; /* times that others have detached the program; atomic */
};

/*
 * Checks <ifindex> of the struct lb_graft_table <table>, or with 0 every interface. Attaches the
 * program again where it is missing, and notes how many programs run before it.
 */
void lb_graft_guard_check(void *table, uint32_t ifindex);

#endif
