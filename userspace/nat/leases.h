/* SPDX-License-Identifier: MIT */
/* Grants backends their leases on the path `nat`: see LEASES in lb/nat_lease.h. Any thread. */
#ifndef LB_NAT_LEASES_H
#define LB_NAT_LEASES_H

#include <stdint.h>

#include "backend/pool.h"
#include "kernel/nat/nat.h"

/*
 * The socket <fd> has connected to <b>; it began at <began_ns>. Renews the lease of <b>, if that is
 * due and the host has translated nothing of the connection. Makes no system call unless it is due.
 */
void lb_nat_lease_earn(struct lb_nat *nat, const struct lb_backend *b, int fd, uint64_t began_ns);

#endif
