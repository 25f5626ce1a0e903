/* SPDX-License-Identifier: MIT */
/*
 * Reads the rules of nftables, and so those of iptables-nft, once for each of their generations.
 * The rules are not evaluated. In doubt, and after an error, the facts say the worst. Each owner
 * has a reader for its own questions, so that no thread waits while another one reads thousands of
 * chains. Needs CAP_NET_ADMIN.
 */
#ifndef LB_HOST_FIREWALL_H
#define LB_HOST_FIREWALL_H

#include "host/firewall_rule.h"
#include "host/firewall_trace.h"

/* All zero is a valid start. One thread at a time. */
struct lb_firewall {
	struct lb_firewall_facts facts;
	int err;    /* of the last reading; 0 or -errno */
	bool known; /* <facts> answer <questions> for <generation> */
	unsigned int questions;
	uint32_t generation;
	struct lb_firewall_trace *trace; /* each reading fills it anew; NULL: there is none */
};

/*
 * Brings f->facts up to date for <questions>, a set of LB_FIREWALL_*. True: they were outdated. It
 * takes a few system calls, and more when nftables has changed.
 */
bool lb_firewall_follow(struct lb_firewall *f, unsigned int questions);
/* Its two steps, for a caller that must act before a long reading. */
bool lb_firewall_is_outdated(struct lb_firewall *f, unsigned int questions);
void lb_firewall_read(struct lb_firewall *f);

/* The whole answers to LB_FIREWALL_NAT, _SOURCES, _STEADY and _CLAMPS, with legacy iptables. */
bool lb_firewall_may_masquerade(const struct lb_firewall *f);
uint32_t lb_firewall_source_filters(const struct lb_firewall *f);
struct lb_firewall_steadiness lb_firewall_steadiness(const struct lb_firewall *f);
void lb_firewall_clamps(const struct lb_firewall *f, struct lb_clamps *ret);

#endif
