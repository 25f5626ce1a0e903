/* SPDX-License-Identifier: MIT */
/*
 * Decides when the leases of the path `nat` end, and renews them while the host is steady: see
 * STEADY in lb/nat_lease.h. A host is not steady while its firewall may change by itself or
 * unreported (host/firewall.h), or while a BPF program of our control group sees connections.
 *
 * One thread at a time.
 */
#ifndef LB_TCP_NAT_STEADY_H
#define LB_TCP_NAT_STEADY_H

#include "host/firewall.h"
#include "host/watch.h"
#include "tcp/nat/flows.h"
#include "tcp/nat/upkeep.h"

struct lb_nat_steady {
	struct lb_nat *nat;
	struct lb_nat_backends *backends;
	struct lb_nat_flows *flows;
	struct lb_nat_upkeep *upkeep;
	int cgroup_fd;       /* owned */
	bool is_steady;      /* at the last check */
	const char *cause;   /* why it is not, as last logged */
	uint32_t generation; /* of nftables, whose changes are reported or have ended the leases */
	/* What the upkeep was last told of. */
	uint64_t void_ns;
	uint32_t changes, tracked;
	/* For leases that may be given back. */
	struct lb_firewall_trace now, before; /* of the last reading; of that with the leases */
	uint32_t before_generation;
	uint64_t settled_ns;  /* all changes before this time have been judged */
	uint64_t changing_ns; /* when the rules began to differ from <before>; 0: they have not */
	uint64_t ended_ns;    /* lb_nat_terms.void_ns after their last change */
	uint32_t compared;    /* atomic: addresses that were compared since the last check */
};

/* The arguments must live longer. Returns 0 or -errno; lb_nat_steady_fini() follows in any case. */
int lb_nat_steady_init(struct lb_nat_steady *s, struct lb_nat_backends *backends,
		       struct lb_nat_flows *flows);
void lb_nat_steady_fini(struct lb_nat_steady *s);

/* Returns bits that say whether and how a change of nftables may concern a backend. Any thread. */
unsigned int lb_nat_steady_judge(struct lb_nat_steady *s, const struct lb_change *c);
/* Ends the leases if such bits call for it. */
void lb_nat_steady_act(struct lb_nat_steady *s, unsigned int judged);
/*
 * Checks the host, whose firewall <f> was found up to date after <since_ns>, and has the trace
 * s->now. <reported>: its last change has been judged.
 */
void lb_nat_steady_check(struct lb_nat_steady *s, const struct lb_firewall *f, uint64_t since_ns,
			 bool reported);
/* The time until the next check is due. */
uint64_t lb_nat_steady_check_ms(const struct lb_nat_steady *s);

#endif
