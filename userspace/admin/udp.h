/* SPDX-License-Identifier: MIT */
/* The members that UDP adds to the daemon's replies. Rules and flows of TCP have none of them. */
#ifndef LB_ADMIN_UDP_H
#define LB_ADMIN_UDP_H

#include <jansson.h>

#include "udp/udp.h"

const char *lb_admin_drop_word(enum lb_udp_drop why);
/* Returns an object with the protocol and the datagrams, which are by direction. */
json_t *lb_admin_udp_members(const uint64_t datagrams[2]);
/* Adds those members to <row> if <rule> is for UDP. Returns <row>, which may be NULL. */
json_t *lb_admin_mark_udp(json_t *row, const struct lb_rule *rule, const struct lb_counters *c);
/* Describes the table and the ports, with those counts of dropped datagrams that are not 0. */
json_t *lb_admin_udp_status(const struct lb_udp *udp);

#endif
