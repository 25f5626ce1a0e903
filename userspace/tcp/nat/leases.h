/* SPDX-License-Identifier: MIT */
/* Grants backends their leases on the path `nat`: see LEASES in lb/nat_lease.h. Any thread. */
#ifndef LB_TCP_NAT_LEASES_H
#define LB_TCP_NAT_LEASES_H

#include <stdint.h>

#include "backend/pool.h"
#include "kernel/nat/nat.h"

/*
 * The socket <fd> has connected to <b> for <client_fd>; it began at <began_ns>. Renews the lease of
 * <b>, if that is due, the host has translated nothing of the connection, and no conntrack helper
 * is involved. Makes no system call unless it is due. <client_fd> is -1 for a handshake without a
 * client. False: the connection has shown that <b> deserves no lease.
 */
bool lb_nat_lease_earn(struct lb_nat *nat, struct lb_backend *b, int client_fd, int fd,
		       uint64_t began_ns);
/* Ends <lease>. Only connections that begin later earn the next one, one from each source. */
void lb_nat_lease_end(struct lb_nat_lease *lease);
/* A handshake that began at <began_ns> has failed. Ends the lease of <b>, unless it is newer. */
void lb_nat_lease_revoke(struct lb_nat *nat, const struct lb_backend *b, uint64_t began_ns);

/*
 * What keeps all clients of a family from <b> until the host changes, as an enum lb_nat_counter; 0:
 * nothing does.
 */
uint32_t lb_nat_lease_obstacle(struct lb_nat *nat, const struct lb_backend *b, bool ipv6);

#endif
