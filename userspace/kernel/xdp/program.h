/* SPDX-License-Identifier: MIT */
/*
 * The program xdp_graft and its maps (lb/xdp.h), on the tables of a struct lb_graft_table. It runs
 * once hook.h has it, and forwards nothing before it has a deadline.
 */
#ifndef LB_KERNEL_XDP_PROGRAM_H
#define LB_KERNEL_XDP_PROGRAM_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <lb/xdp.h>

struct lb_graft_load;
struct lb_graft_table;
struct lb_object;
struct lb_udp_flow;
struct lb_xdp_program;

/* 0, or -errno with a <detail>. */
int lb_xdp_program_open(struct lb_xdp_program **ret, const struct lb_graft_table *t, char *detail,
			size_t size);
/* Loads the program on the maps of <graft>, and unloads it. 0, or -errno with a <detail>. */
int lb_xdp_program_try(const struct lb_graft_load *graft, char *detail, size_t size);
/* Clears the deadline. Does nothing for NULL inside. */
void lb_xdp_program_close(struct lb_xdp_program **p);

/* These results belong to <p>. */
int lb_xdp_program_fd(const struct lb_xdp_program *p);
struct lb_xdp_shared *lb_xdp_program_shared(const struct lb_xdp_program *p);
const struct lb_object *lb_xdp_program_object(const struct lb_xdp_program *p);
/* The descriptor of the map <name>, also of one that the graft table has; -1: there is none. */
int lb_xdp_program_map_fd(const struct lb_xdp_program *p, const char *name);

/* Lets frames for interface <number> leave by <ifindex>; 0: by none. 0 or -errno. */
int lb_xdp_program_set_port(const struct lb_xdp_program *p, uint32_t number, uint32_t ifindex);

/* Keeps a copy of the descriptor of lb_udp_flows, which xdp_udp uses. 0 or -errno. */
int lb_xdp_program_set_udp_flows(struct lb_xdp_program *p, int map_fd);
/* Copies an entry of that map. 0 or -errno. Any thread. */
int lb_xdp_program_read_udp_flow(const struct lb_xdp_program *p, uint32_t entry,
				 struct lb_udp_flow *ret);

/* Packets so far. Any thread. <in> and <out> are numbers of interfaces. */
uint64_t lb_xdp_program_sent(const struct lb_xdp_program *p, uint32_t in, uint32_t out);
uint64_t lb_xdp_program_passed(const struct lb_xdp_program *p, enum lb_xdp_pass why);
/* Sets the packets from and to interface <number> to 0. 0 or -errno. */
int lb_xdp_program_clear_sent(const struct lb_xdp_program *p, uint32_t number);

#endif
