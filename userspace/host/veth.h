/* SPDX-License-Identifier: MIT */
/* A link between two network namespaces, for the self-test. The functions return 0 or -errno. */
#ifndef LB_HOST_VETH_H
#define LB_HOST_VETH_H

/* Makes the link from the caller's namespace to that of the descriptor <other>. */
int lb_veth_add(int other);
/* Gives the caller's end of the link the IPv4 <address>, and sets it and lo up. */
int lb_veth_configure(const char *address);

#endif
