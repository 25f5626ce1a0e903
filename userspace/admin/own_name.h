/* SPDX-License-Identifier: MIT */
/*
 * Tells whether a name is one of this host's own. DNS is never asked: the answer protects the
 * dashboard from names that an attacker lets resolve to this host.
 */
#ifndef LB_ADMIN_OWN_NAME_H
#define LB_ADMIN_OWN_NAME_H

#include <stdbool.h>
#include <stdio.h>

/*
 * Whether <name> is <host_name>, its first label, or stands in one line with either of them in
 * <hosts>. That file has the format of hosts(5), and may be NULL. Case does not matter.
 */
bool lb_own_name_among(const char *name, const char *host_name, FILE *hosts);
/* The same with the present host name and /etc/hosts. Any thread. */
bool lb_own_name(const char *name);

#endif
