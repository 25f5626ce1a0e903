/* SPDX-License-Identifier: MIT */
/* Attaches an sk_lookup program to our network namespace, behind those that are there already. */
#ifndef LB_KERNEL_LOOKUP_LINK_H
#define LB_KERNEL_LOOKUP_LINK_H

/* Sets *ret to the link that holds <program>. Returns 0 or -errno. */
int lb_lookup_link_open(int *ret, int program);
/* Detaches the program at once. -1 inside is fine. */
void lb_lookup_link_close(int *link);

#endif
