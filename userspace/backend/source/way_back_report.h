/* SPDX-License-Identifier: MIT */
/*
 * Tells the log and the views what keeps `source: client` from working for a backend of <rule>, and
 * what to do about it. Any thread.
 */
#ifndef LB_BACKEND_SOURCE_WAY_BACK_REPORT_H
#define LB_BACKEND_SOURCE_WAY_BACK_REPORT_H

#include "backend/source/way_back.h"

struct lb_steer;

/* <suspect> has got <verdict>. <fd> is its probe, which is still without an answer. */
void lb_way_back_report_missing(const char *rule, struct lb_backend *b,
				const struct lb_suspect *suspect, enum lb_way_back_verdict verdict,
				int fd, const struct lb_steer *steer);
/* <b> has answered a client of another network. Costs next to nothing unless that is news. */
void lb_way_back_report_found(const char *rule, struct lb_backend *b);
/*
 * The socket <fd> has connected to <b> from the address of <client>. Asks conntrack once a second
 * whether a NAT rule of this host has replaced that address.
 */
void lb_way_back_check_masquerade(const char *rule, struct lb_backend *b,
				  const struct lb_origin *client, int fd, uint64_t now_ms);

#endif
