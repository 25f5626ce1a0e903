/* SPDX-License-Identifier: MIT */
/*
 * Knows the IPsec policies of this host, so that no connection is grafted whose packets must be
 * encrypted. A packet that a BPF program redirects leaves as it is: bpf_redirect_neigh() asks the
 * policies and then sends the packet to the neighbour all the same. A packet that arrives is
 * forwarded before the kernel checks that it was encrypted.
 */
#ifndef LB_HOST_IPSEC_H
#define LB_HOST_IPSEC_H

#include <pthread.h>

#include "host/ip_rules.h"

/* The packets that a policy, `in` or `out`, may demand to be encrypted or dropped. */
struct lb_ipsec_policy {
	bool ipv6;
	struct lb_local_side side;
	struct lb_nat_prefix peers;
	__be16 peer_port, peer_port_mask;
	uint8_t protocol; /* 0: all */
};

static inline bool lb_ipsec_is_for(const struct lb_ipsec_policy *p, uint8_t protocol)
{
	return !p->protocol || p->protocol == protocol;
}

struct lb_ipsec {
	pthread_mutex_t lock; /* protects the other members */
	struct lb_ipsec_policy *policies;
	size_t count;
};

/*
 * Reads the policies anew, which needs CAP_NET_ADMIN. 0, also on a kernel without IPsec, or -errno:
 * then those of before stay. One thread at a time.
 */
int lb_ipsec_read(struct lb_ipsec *ipsec);
/* Whether a policy may apply to the TCP connection between the addresses <own> and <peer>. */
bool lb_ipsec_may_guard(struct lb_ipsec *ipsec, const struct lb_nat_prefix *own, __be16 own_port,
			const struct lb_nat_prefix *peer, __be16 peer_port);

#endif
