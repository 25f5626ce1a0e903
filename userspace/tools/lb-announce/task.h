/* SPDX-License-Identifier: MIT */
/* The addresses that this host is to announce, and what has become of that. */
#ifndef LB_TOOLS_ANNOUNCE_TASK_H
#define LB_TOOLS_ANNOUNCE_TASK_H

#include <stdio.h>

#include "tools/lb-announce/options.h"

#define LB_ANNOUNCE_TROUBLE_MAX 320

struct lb_announce_task {
	const struct lb_announce_options *options;
	struct lb_addr *addresses; /* sorted, and each once */
	size_t count;
	bool inherits; /* a program that was killed has announced them until a moment ago */
	int err;       /* -errno: the addresses or the file are incomplete */
	char trouble[LB_ANNOUNCE_TROUBLE_MAX]; /* why some are not announced; "": all are */
};

/* Reads the addresses from lb-kube's routing table, and sets <err>. */
void lb_announce_task_read(struct lb_announce_task *t);
bool lb_announce_task_has(const struct lb_announce_task *t, const struct lb_addr *addr);

/* Only the first trouble is kept. */
#define lb_announce_complain(t, ...) \
	((void)(*(t)->trouble || snprintf((t)->trouble, sizeof((t)->trouble), __VA_ARGS__)))

/* An address as text, which lasts until the end of the block. */
#define LB_ANNOUNCE_HOST(addr) lb_addr_format_host(addr, (char[LB_ADDR_STR_MAX]){0})

#endif
