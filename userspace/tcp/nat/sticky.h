/* SPDX-License-Identifier: MIT */
/* Mirrors the sticky clients of a rule into the kernel: see lb/sticky.h. */
#ifndef LB_TCP_NAT_STICKY_H
#define LB_TCP_NAT_STICKY_H

#include "rule/sticky.h"

/* All zero: the rule has no mirror. */
struct lb_nat_sticky {
	struct lb_sticky_mirror mirror;
	struct lb_nat *nat;
	uint32_t rule, epoch;
	bool leaves_backups;
};

/* Follows the configuration of <rule>, which is on the path. Main thread. */
void lb_nat_sticky_follow(struct lb_nat_sticky *s, struct lb_nat *nat, const struct lb_rule *rule);
/* The programs ignore the notes of <rule> from now on. Main thread. */
void lb_nat_sticky_release(struct lb_nat_sticky *s, struct lb_nat *nat, const struct lb_rule *rule);

#endif
