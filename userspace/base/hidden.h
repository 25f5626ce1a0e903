/* SPDX-License-Identifier: MIT */
/*
 * Hidden sockets: the listeners of rules with `listen_via`. They are bound to the port of that key,
 * at an address that no packet reaches. Each address of a rule has a hidden address of its own, so
 * the kernel never mixes the clients of two rules in a reuseport group.
 *
 * A hidden address is random. A label on the socket tells the next daemon which address the socket
 * stands for. Any thread.
 */
#ifndef LB_BASE_HIDDEN_H
#define LB_BASE_HIDDEN_H

#include "base/addr.h"

/*
 * Finds a hidden address with <port> at which no socket of this <type> is bound. Returns 0 or
 * -errno; -EADDRINUSE: a program has the port on all addresses.
 */
int lb_hidden_find(int type, int family, uint16_t port, struct lb_addr *ret);
bool lb_hidden_is_address(const struct lb_addr *addr);
/* Notes on the socket <fd> that it stands for <addr>. Returns 0 or -errno. */
int lb_hidden_label(int fd, const struct lb_addr *addr);
/*
 * Returns the port to which the hidden socket <fd> is bound, and writes the address that it stands
 * for to <ret>, which may be NULL. Returns 0 for any other descriptor.
 */
uint16_t lb_hidden_port(int fd, struct lb_addr *ret);

#endif
