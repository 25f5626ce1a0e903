/* SPDX-License-Identifier: MIT */
/* The maps lb_xdp_hops and lb_xdp_used of a struct lb_xdp_program (lb/xdp.h). For one thread. */
#ifndef LB_KERNEL_XDP_HOP_TABLE_H
#define LB_KERNEL_XDP_HOP_TABLE_H

#include <lb/xdp.h>

struct lb_xdp_program;
struct ring_buffer;

struct lb_xdp_hop_table {
	/* A packet has left by <n>, whose <used> was 0. False: the other reports can wait. */
	bool (*on_used)(struct lb_xdp_hop_table *t, const struct lb_xdp_neighbour *n);
	int fd; /* readable while lb_xdp_hop_table_read() has something to report */
	int hops_fd;
	struct ring_buffer *reports;
};

/* <t> is all zero but for <on_used>. 0 or -errno; lb_xdp_hop_table_close() may follow either. */
int lb_xdp_hop_table_open(struct lb_xdp_hop_table *t, const struct lb_xdp_program *p);
void lb_xdp_hop_table_close(struct lb_xdp_hop_table *t);
/* Calls <on_used>. */
void lb_xdp_hop_table_read(struct lb_xdp_hop_table *t);

/* Adds or changes a next hop. NULL removes it, and so does a failure. 0 or -errno. */
int lb_xdp_hop_table_set(const struct lb_xdp_hop_table *t, const struct lb_xdp_neighbour *n,
			 const struct lb_xdp_hop *hop);
/* Removes the next hops for which <stays> returns false. */
void lb_xdp_hop_table_filter(const struct lb_xdp_hop_table *t,
			     bool (*stays)(void *arg, const struct lb_xdp_neighbour *n,
					   const struct lb_xdp_hop *hop),
			     void *arg);

#endif
