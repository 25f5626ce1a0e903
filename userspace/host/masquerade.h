/* SPDX-License-Identifier: MIT */
/*
 * Finds out whether NAT of this host may give one of its ports to another connection. Masquerading
 * does that, and so does any other translation when two connections would look the same
 * (nf_nat_l4proto_unique_tuple()). The rules are not read: it is enough that NAT has a hook. Needs
 * CAP_NET_ADMIN.
 */
#ifndef LB_HOST_MASQUERADE_H
#define LB_HOST_MASQUERADE_H

#include <stdbool.h>
#include <stdint.h>

/* All zero is a valid start. One thread at a time. */
struct lb_masquerade {
	bool known; /* <has_chain> is that of <generation> */
	bool has_chain;
	uint32_t generation;
};

/* True in doubt, too. It takes a few system calls, and more when nftables has changed. */
bool lb_masquerade_is_possible(struct lb_masquerade *m);

#endif
