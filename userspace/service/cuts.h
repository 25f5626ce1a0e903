/* SPDX-License-Identifier: MIT */
/* Foretells which open flows a reload cuts, and when. It changes nothing. */
#ifndef LB_SERVICE_CUTS_H
#define LB_SERVICE_CUTS_H

#include "service/recognise.h"
#include "service/reload_read.h"

/*
 * Tells <to> of the cuts, and adds them to <facts> as "cuts" and "cut_flows". <k> is from
 * lb_rule_recognise(). Returns 0 or -ENOMEM. The main thread, or another that holds the service.
 */
int lb_cuts_foretell(struct lb_service *s, const struct lb_kinship *k, struct lb_audience to,
		     json_t *facts);

#endif
