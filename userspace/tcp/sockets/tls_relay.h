/* SPDX-License-Identifier: MIT */
/*
 * The relay carrier for pairs of which one leg or both speak TLS. It has a file of its own because
 * relay's rules for splice(2), short reads and promotion do not hold for TLS. Its name and id are
 * those of relay, because here too the daemon moves the bytes.
 */
#ifndef LB_TCP_SOCKETS_TLS_RELAY_H
#define LB_TCP_SOCKETS_TLS_RELAY_H

#include "tcp/sockets/carrier.h"

extern const struct lb_carrier lb_tls_relay;

/*
 * Decrypts what the client has sent, before the pair is carried. The client's direction holds up to
 * <most> bytes of it, which the backend gets first. Returns 1 if more may be read later, 0 if not,
 * or -ENOMEM. The carrier deals with an end or a failure of the stream.
 */
int lb_tls_relay_read_ahead(struct lb_pair *p, uint32_t most);

/* Frees the TLS state of <leg>, if it has any, without sending anything to the peer. */
void lb_tls_relay_release(struct lb_leg *leg);

#endif
