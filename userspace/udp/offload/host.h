/* SPDX-License-Identifier: MIT */
/*
 * Keeps tc_udp's routes, and the sysctls that it imitates, up to date. Reading all routes may take
 * long, so the thread `udp-routes` does it.
 */
#ifndef LB_UDP_OFFLOAD_HOST_H
#define LB_UDP_OFFLOAD_HOST_H

#include <stdbool.h>
#include <stdint.h>

#include <lb/address.h>

struct lb_udp_host;
struct lb_udp_program;

/* Returns 0 or -errno. */
int lb_udp_host_new(struct lb_udp_host **ret, struct lb_udp_program *program);
/* Fills the program's tables, and starts the thread. 0 or -errno. No worker may (Landlock). */
int lb_udp_host_follow(struct lb_udp_host *h);
/*
 * Reads the sysctls again if that was not done lately, because the kernel does not report their
 * changes. Flows call this when they begin and at each visit. Any thread.
 */
void lb_udp_host_refresh(struct lb_udp_host *h, uint64_t now_ms);
/* Whether this host routes packets of others, so that it may masquerade them. Any thread. */
bool lb_udp_host_forwards(const struct lb_udp_host *h);
/* Whether <peer> is behind a bridge with br_netfilter. Any thread. */
bool lb_udp_host_is_bridged(const struct lb_udp_host *h, const lb_mapped_ip peer);
/* In the main thread, or while that waits for the caller. Does nothing for NULL inside. */
void lb_udp_host_free(struct lb_udp_host **h);

#endif
