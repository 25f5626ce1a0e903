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
#include "host/scope.h"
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
};

/* The arguments must live longer. Returns 0 or -errno; lb_nat_steady_fini() follows in any case. */
int lb_nat_steady_init(struct lb_nat_steady *s, struct lb_nat_backends *backends,
		       struct lb_nat_flows *flows);
void lb_nat_steady_fini(struct lb_nat_steady *s);

/* Ends the leases if a change of nftables within <scope> may concern a backend. Any thread. */
void lb_nat_steady_judge(const struct lb_nat_steady *s, const struct lb_scope *scope);
/*
 * Checks the host, whose firewall <f> was found up to date after <since_ns>. <reported>: its last
 * change has been judged.
 */
void lb_nat_steady_check(struct lb_nat_steady *s, const struct lb_firewall *f, uint64_t since_ns,
			 bool reported);
/* The time until the next check is due. */
uint64_t lb_nat_steady_check_ms(const struct lb_nat_steady *s);

#endif
