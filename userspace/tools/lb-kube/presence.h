/* SPDX-License-Identifier: MIT */
/* Tells from the host's sockets whether a daemon serves the pool. It may be that of another pod. */
#ifndef LB_TOOLS_KUBE_PRESENCE_H
#define LB_TOOLS_KUBE_PRESENCE_H

#include <sys/types.h>

#include "tools/lb-kube/options.h"

/* At first, only <options> is set, and <sign> is -1. */
struct lb_kube_presence {
	const struct lb_kube_options *options;
	int sign; /* a socket at <sign_addr> while our daemon runs, or -1 */
	struct lb_addr sign_addr;
	uid_t owner;      /* of the daemon's sockets at the port of `listen_via` */
	bool knows_owner; /* such sockets have been seen */
	bool unattended;  /* no daemon has them any more */
};

/* <addresses> is the set of those in use. <absent>: our own daemon does not answer. */
void lb_kube_presence_update(struct lb_kube_presence *p, json_t *addresses, bool absent);
/* Whether the user <daemon> has a socket for one of <addresses>: 1, 0 or -errno. */
int lb_kube_presence_find(const struct lb_kube_presence *p, const json_t *addresses, uid_t daemon);
void lb_kube_presence_drop_sign(struct lb_kube_presence *p);

#endif
