/* SPDX-License-Identifier: MIT */
/* The lists of addresses that copies depend on: those of the configuration and of the host. */
#ifndef LB_COPIES_ADDRESSES_H
#define LB_COPIES_ADDRESSES_H

#include <lb/address.h>

#include "config/config.h"

/* Sorted, and with each address once. All zero is an empty list. */
struct lb_ip_list {
	lb_mapped_ip *all;
	size_t count;
	bool out_of_memory;
};

/* These replace *ret. They return 0, or -errno and leave it as it is. */
int lb_ip_list_of_host(struct lb_ip_list *ret);
int lb_ip_list_of_shared(struct lb_ip_list *ret, const struct lb_config *config);
/* Only those of rules with clients at a shared address, because no other flow can move. */
int lb_ip_list_of_sources(struct lb_ip_list *ret, const struct lb_config *config);

bool lb_ip_list_has(const struct lb_ip_list *list, const lb_mapped_ip addr);
void lb_ip_list_fini(struct lb_ip_list *list);

#endif
