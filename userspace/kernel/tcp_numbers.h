/* SPDX-License-Identifier: MIT */
/* Reads sequence numbers: those of a socket that is in use, and those that a peer sends. */
#ifndef LB_KERNEL_TCP_NUMBERS_H
#define LB_KERNEL_TCP_NUMBERS_H

#include <lb/tcp_numbers.h>

#include "host/tuple.h"
#include "kernel/object.h"

/*
 * Loads the programs into the zeroed <o>. lb_object_close() follows in any case. Returns 0, or
 * -errno with the reason in <detail>.
 */
int lb_tcp_numbers_open(struct lb_object *o, char *detail, size_t size);
/* Leaves the socket alone. Any thread. Returns 0, -errno, or -ENOENT if no socket has <tuple>. */
int lb_tcp_numbers_read(const struct lb_object *o, const struct lb_tuple *tuple,
			struct lb_tcp_numbers *ret);

/* The socket <fd> drops all packets, and notes their ACK. One socket at a time. 0 or -errno. */
int lb_tcp_numbers_overhear(const struct lb_object *o, int fd);
/* Takes the last such number. False: no packet has come since the last call. */
bool lb_tcp_numbers_overheard(const struct lb_object *o, uint32_t *ack);

#endif
