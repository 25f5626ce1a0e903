/* SPDX-License-Identifier: MIT */
/* Loads the program sk_via, and keeps its table (lb/via.h). Nothing of it outlives the process. */
#ifndef LB_KERNEL_VIA_H
#define LB_KERNEL_VIA_H

#include <stddef.h>

#include "base/addr.h"

struct lb_via_program;

/* Attaches the program with an empty table. Returns 0, or -errno with the reason in <detail>. */
int lb_via_program_open(struct lb_via_program **ret, char *detail, size_t size);
/* NULL inside is fine. */
void lb_via_program_close(struct lb_via_program **p);
/*
 * Gives the clients of <addr> to the reuseport group of the socket <fd>, for as long as that socket
 * is open. With -1, the kernel looks for their socket as usual. Returns 0 or -errno.
 */
int lb_via_program_steer(const struct lb_via_program *p, int protocol, const struct lb_addr *addr,
			 int fd);

#endif
