/* SPDX-License-Identifier: MIT */
/* The two ways to announce addresses. Each has a program, which reads its file again at SIGHUP. */
#ifndef LB_TOOLS_ANNOUNCE_METHOD_H
#define LB_TOOLS_ANNOUNCE_METHOD_H

#include <stdio.h>

#include "tools/lb-announce/options.h"

#define LB_ANNOUNCE_TROUBLE_MAX 320

struct lb_announce_task {
	const struct lb_announce_options *options;
	struct lb_addr *addresses; /* sorted, and each once */
	size_t count;
	bool inherits; /* the program of another pod has announced them until a moment ago */
	int err;       /* -errno: the addresses or the file are incomplete */
	char trouble[LB_ANNOUNCE_TROUBLE_MAX]; /* why some are not announced; "": all are */
};

struct lb_announce_method {
	const char *file;
	const char *const *command; /* it runs in the folder */
	const char *const *litter;  /* files of a killed program that would stop the next one */
	void (*print)(struct lb_announce_task *t, FILE *to);
	/* Asks the running program for trouble. May be NULL. */
	void (*check)(struct lb_announce_task *t);
};

extern const struct lb_announce_method lb_announce_vrrp, lb_announce_bgp;

/* Only the first trouble is kept. */
#define lb_announce_complain(t, ...) \
	((void)(*(t)->trouble || snprintf((t)->trouble, sizeof((t)->trouble), __VA_ARGS__)))

/* An address as text, which lasts until the end of the block. */
#define LB_ANNOUNCE_HOST(addr) lb_addr_format_host(addr, (char[LB_ADDR_STR_MAX]){0})

#endif
