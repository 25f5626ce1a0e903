/* SPDX-License-Identifier: MIT */
/*
 * Frees UDP clients that conntrack leads past the daemon to a backend that is out of service.
 *
 * With `source: client` a backend knows its client's port, and may send there after the flow has
 * ended. If this host forwards and masquerades that datagram, it may leave from the very address
 * and port of our listener. Conntrack then takes all datagrams of the client for answers, and gives
 * them to that backend for as long as the client sends.
 *
 * This does no harm while the backend serves, and it may be wanted: a SIP or IKE server also begins
 * conversations itself. So those entries are deleted only when the backend has been out of service
 * for as long as a flow would wait for it (udp/stay.h).
 *
 * Only for the thread that watches the backends (backends.h).
 */
#ifndef LB_FAILOVER_BYPASS_H
#define LB_FAILOVER_BYPASS_H

#include "loop/loop.h"

struct lb_backends;
struct lb_bypasses;

/* Both pointers are borrowed. Returns 0 or -ENOMEM. */
int lb_bypasses_new(struct lb_bypasses **ret, struct lb_loop *loop, const struct lb_backends *b);
/* Call this when the loop does not run any more. NULL inside is fine. */
void lb_bypasses_free(struct lb_bypasses **bypasses);

#endif
