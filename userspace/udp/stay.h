/* SPDX-License-Identifier: MIT */
/*
 * Decides whether a flow stays with a backend that is out of service or out of reach. Another
 * server would not know the client's call or tunnel. But a client that keeps its port never leaves
 * a dead server by itself, so each kind of trouble has a time limit.
 */
#ifndef LB_UDP_STAY_H
#define LB_UDP_STAY_H

#include <stdbool.h>
#include <stdint.h>

#include "base/words.h"

struct lb_udp_entry;

/* The troubles of one flow. A time of 0 means that there is none. */
struct lb_udp_stay {
	uint64_t silent_ns;  /* since when its backend is out of service and owes an answer */
	uint64_t failing_ns; /* since when its datagrams meet errors */
	uint64_t passed_ns;  /* when it sent a datagram that no error has followed yet */
	bool overdue;        /* its backend must answer before the next visit */
};

/* Whether a new flow of the client of <e> should get another backend. */
bool lb_udp_would_move(const struct lb_udp_entry *e);
/* Whether the backend of <e> may get no further datagram. *ret is then the reason. */
bool lb_udp_lost_backend(const struct lb_udp_entry *e, enum lb_reason *ret);
/*
 * Notes that this host or the network has lost a datagram of <e> with the positive errno <error>.
 * Returns whether the flow goes on as it is.
 */
bool lb_udp_outlasts(struct lb_udp_entry *e, int error);
/* Called at each visit of the open flow <e>. False: it must end with *ret. */
bool lb_udp_stays(struct lb_udp_entry *e, enum lb_reason *ret);

#endif
