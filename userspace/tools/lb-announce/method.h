/* SPDX-License-Identifier: MIT */
/* The two ways to announce addresses. Each has a program, which reads its file again at SIGHUP. */
#ifndef LB_TOOLS_ANNOUNCE_METHOD_H
#define LB_TOOLS_ANNOUNCE_METHOD_H

#include "tools/lb-announce/task.h"

struct lb_announce_method {
	const char *file;
	const char *const *command; /* it runs in the folder */
	const char *const *litter;  /* files of a killed program that would stop the next one */
	uint32_t reload_ms;         /* least time between two reloads */
	void (*print)(struct lb_announce_task *t, FILE *to);
	/* Whether a reload from the text <before> to <after> could lose addresses. May be NULL. */
	bool (*needs_restart)(const char *before, const char *after);
	/* Asks the running program for trouble. May be NULL. */
	void (*check)(struct lb_announce_task *t);
};

extern const struct lb_announce_method lb_announce_vrrp, lb_announce_bgp;

#endif
