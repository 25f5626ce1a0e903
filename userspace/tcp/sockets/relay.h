/* SPDX-License-Identifier: MIT */
/* Functions of relay that are not part of struct lb_carrier. Worker's thread only. */
#ifndef LB_TCP_SOCKETS_RELAY_H
#define LB_TCP_SOCKETS_RELAY_H

#include "tcp/sockets/carrier.h"

/*
 * Moves the bytes in the pipe of direction <d> to the end of its held bytes. The pair can go on in
 * any case. Returns 0; -ENOMEM: nothing has changed; -EIO: the pipe returned fewer bytes than were
 * put in.
 */
int lb_relay_gather(struct lb_pair *p, unsigned int d);

#endif
