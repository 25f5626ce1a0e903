/* SPDX-License-Identifier: MIT */
/*
 * What the kernel applies to a packet that tc_graft forwards, and not to one that XDP forwards:
 * queueing disciplines, TC filters, tcx programs and chains of nftables. For xdp/interfaces.c.
 */
#ifndef LB_XDP_BYPASSED_FILTERS_H
#define LB_XDP_BYPASSED_FILTERS_H

#include <lb/xdp.h>

#include "host/firewall.h"
#include "host/netlink.h"
#include "xdp/interfaces.h"

/* What an interface has at its ingress, or at its egress. */
struct lb_xdp_bypassed_hook {
	bool filter, program, chain;
};

struct lb_xdp_bypassed_iface {
	/* The caller sets these two members. */
	const struct lb_netlink_iface *link; /* NULL: this element is not in use */
	bool member; /* tc_graft is at its master, so all of its ingress comes before that */

	struct lb_xdp_bypassed_hook in, out;
	bool clsact;
	uint32_t graft_filter; /* the id of tc_graft in a filter; 0: no filter holds it */
	bool graft_at_tcx;     /* tcx holds it, so it runs before all filters */
	char qdisc[16];        /* the kind of one that was configured; "": there is none */
};

struct lb_xdp_bypassed {
	/* The id of tc_graft. 0: it is not attached, and would come behind the present programs. */
	uint32_t graft_id;
	struct lb_firewall firewall;
	int err; /* of the last reading; 0 or -errno */
	struct lb_xdp_bypassed_iface at[LB_XDP_IFACES_MAX];
};

/*
 * Brings s->at up to date. <subjects> are the LB_CHANGE_* since the last call, and must have
 * LB_CHANGE_LINKS after any change of s->at.
 */
void lb_xdp_bypassed_read(struct lb_xdp_bypassed *s, unsigned int subjects);
/* Writes what s->at[n] has against packets that arrive, or that leave, unless <why> has a text. */
void lb_xdp_bypassed_explain(const struct lb_xdp_bypassed *s, size_t n, bool out,
			     char why[LB_XDP_WHY_MAX]);

#endif
