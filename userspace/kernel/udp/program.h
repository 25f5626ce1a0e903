/* SPDX-License-Identifier: MIT */
/*
 * The program tc_udp and its maps (lb/udp_offload.h). It has no attachment of its own: tc_graft
 * calls it. Its pins are among those of the graft table, and are removed with them.
 */
#ifndef LB_KERNEL_UDP_PROGRAM_H
#define LB_KERNEL_UDP_PROGRAM_H

#include <stddef.h>
#include <stdint.h>

#include <lb/udp_offload.h>

struct lb_graft_table;
struct lb_host;
struct lb_object;
struct lb_prefix_route;
struct lb_udp_program;

/* The maps of the table of flows. META is pinned last: where it is, the others are too. */
enum lb_udp_map { LB_UDP_MAP_INDEX, LB_UDP_MAP_FLOWS, LB_UDP_MAP_META, LB_UDP_MAP_MAX_ };

/*
 * Opens the maps that an earlier daemon has pinned. The caller closes them. 0; -ENOENT: there are
 * none; or -errno.
 */
int lb_udp_program_find(const struct lb_graft_table *t, int fds[LB_UDP_MAP_MAX_]);
/* The number of flows that such maps hold; 0: their values have the sizes of another version. */
uint32_t lb_udp_program_entries(const int fds[LB_UDP_MAP_MAX_]);
/*
 * Loads the program, which forwards nothing yet. It uses the maps <adopted>, which stay the
 * caller's and keep their size. With NULL it gets zeroed ones for <entries> flows and <buckets> on
 * each leg, and these replace the pins. 0, or -errno with a <detail>. -ESTALE: the adopted maps are
 * not those of this version.
 */
int lb_udp_program_open(struct lb_udp_program **ret, struct lb_graft_table *t, uint32_t entries,
			uint32_t buckets, const int *adopted, char *detail, size_t size);
/* Loads the program with maps of its own, and unloads it. 0, or -errno with a <detail>. */
int lb_udp_program_try(char *detail, size_t size);
/* Leaves the pins, and the program goes on if it was started. Does nothing for NULL inside. */
void lb_udp_program_close(struct lb_udp_program **p);
/* Makes tc_graft call this program, in place of any other. 0 or -errno. */
int lb_udp_program_start(struct lb_udp_program *p);
/* Stops the program of any daemon, and removes its pins. */
void lb_udp_program_remove(const struct lb_graft_table *t);

/* All of these results belong to <p>. */
int lb_udp_program_map_fd(const struct lb_udp_program *p, enum lb_udp_map which);
const struct lb_object *lb_udp_program_object(const struct lb_udp_program *p);
struct lb_udp_shared *lb_udp_program_shared(const struct lb_udp_program *p);
struct lb_host *lb_udp_program_host(const struct lb_udp_program *p);
/* Readable (EPOLLIN) when the program wakes the daemon. */
int lb_udp_program_ring_fd(const struct lb_udp_program *p);

/* Hands a slice of the entries in the ring to <fn>. Returns how many. One thread. */
uint32_t lb_udp_program_consume(struct lb_udp_program *p, void (*fn)(void *arg, uint32_t entry),
				void *arg);
/* Whether the route to <peer> leads over a bridge with br_netfilter. Any thread. */
bool lb_udp_program_is_bridged(const struct lb_udp_program *p, const lb_mapped_ip peer);
/* An lb_routes_write_fn for the struct lb_udp_program <program>. Any thread. */
int lb_udp_program_write_route(void *program, const struct lb_prefix_route *w, bool remove);
/* The datagrams that this program has treated so. Any thread. */
uint64_t lb_udp_program_count(const struct lb_udp_program *p, enum lb_udp_pass which);

#endif
