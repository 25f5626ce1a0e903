/* SPDX-License-Identifier: MIT */
/*
 * Knows the IPsec policies of this host, so that no connection is grafted whose packets must be
 * encrypted. A packet that a BPF program redirects leaves as it is: bpf_redirect_neigh() asks the
 * policies and then sends the packet to the neighbour all the same. A packet that arrives is
 * forwarded before the kernel checks that it was encrypted.
 */
#ifndef LB_HOST_IPSEC_H
#define LB_HOST_IPSEC_H

#include <stdbool.h>

#include "host/tuple.h"

struct lb_ipsec;
struct xfrm_selector;

/*
 * Reads the policies and starts to listen for changes. 0, also on a kernel without IPsec, or
 * -errno.
 */
int lb_ipsec_open(struct lb_ipsec **ret);
/* NULL is fine. */
void lb_ipsec_close(struct lb_ipsec **ipsec);

/*
 * Descriptor that is readable when lb_ipsec_follow() has changes to read. -1: this kernel has no
 * IPsec.
 */
int lb_ipsec_fd(const struct lb_ipsec *ipsec);
/*
 * Reads the policies again if they have changed. True when they have. Only one thread calls this.
 */
bool lb_ipsec_follow(struct lb_ipsec *ipsec);

/*
 * Calls <fn> with the selector of each policy that may encrypt or drop TCP packets. Its source is
 * this host's side. Any thread.
 */
void lb_ipsec_each(struct lb_ipsec *ipsec, void (*fn)(void *arg, const struct xfrm_selector *s),
		   void *arg);
/*
 * Whether a policy may demand that packets of <tuple>, or our answers to them, are encrypted or
 * dropped. Any thread.
 */
bool lb_ipsec_may_guard(struct lb_ipsec *ipsec, const struct lb_graft_tuple *tuple);

#endif
