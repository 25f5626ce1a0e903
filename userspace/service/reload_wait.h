/* SPDX-License-Identifier: MIT */
/*
 * Lets other threads learn what the next reload has found in the files, so that they need not read
 * them too. Reloads are requested by a signal to the process, so the process has one list of those
 * that wait. Any thread.
 */
#ifndef LB_SERVICE_RELOAD_WAIT_H
#define LB_SERVICE_RELOAD_WAIT_H

#include <jansson.h>

#include "base/list.h"
#include "service/service.h"

struct lb_reload_wait {
	struct lb_list node;
	uint64_t number; /* of the awaited reload, as lb_reload_report.begun counts them */
	/*
	 * What lb_apply_explain() would have written; NULL: out of memory. Read them only when
	 * lb_service_reloads() shows that the awaited reload has ended.
	 */
	char *findings;
	json_t *facts;
};

/* Awaits the next reload that begins. <w> stays at its address until lb_reload_wait_end(). */
void lb_reload_wait_begin(struct lb_reload_wait *w, struct lb_service *s);
void lb_reload_wait_end(struct lb_reload_wait *w);

/* Gives copies of <findings> and <facts> to all that await the reload with this <number>. */
void lb_reload_wait_tell(uint64_t number, const char *findings, const json_t *facts);

#endif
