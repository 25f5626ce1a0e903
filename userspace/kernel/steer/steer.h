/* SPDX-License-Identifier: MIT */
/*
 * The programs that take a backend's answers to sockets with a client's address (lb/steer.h): loads
 * them, and keeps them at the interfaces. One thread at a time, unless noted.
 *
 * All daemons of an instance share the filters and the maps. A new daemon replaces each filter's
 * program in one step, and the last daemon to end removes everything. After kill -9 everything
 * stays, and resets what the backends still send.
 */
#ifndef LB_KERNEL_STEER_STEER_H
#define LB_KERNEL_STEER_STEER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/addr.h"

struct lb_host_watch;
struct lb_steer;

struct lb_steer_opts {
	const char *instance;        /* NULL: the default */
	uint16_t port_min, port_max; /* the local ports of the sockets */
	char *const *interfaces;
	size_t interfaces_count; /* 0: every interface with an address or a route */
};

/* 0, or -errno with the reason in <detail>. */
int lb_steer_open(struct lb_steer **ret, const struct lb_steer_opts *opts, char *detail,
		  size_t size);
/*
 * The last daemon of the instance waits here, for up to 2 s, until the last connections have
 * exchanged their last packets. Does nothing for NULL inside.
 */
void lb_steer_close(struct lb_steer **steer);

/* Whether an earlier daemon of <instance> has attached the programs. Its sockets may need them. */
bool lb_steer_is_there(const char *instance);

/* Attaches the programs to new interfaces, and where others have removed them. NULL is fine. */
void lb_steer_follow(struct lb_steer *steer);
/* Lets <watch> note the work for lb_steer_follow(). 0, or -errno with the reason in <detail>. */
int lb_steer_watch(struct lb_steer *steer, struct lb_host_watch *watch, char *detail, size_t size);
/* Attaches our programs again after a takeover has failed. NULL is fine. */
void lb_steer_reclaim(struct lb_steer *steer);

/* Whether answers that arrive at <ifindex> are steered. Any thread. */
bool lb_steer_covers(const struct lb_steer *steer, uint32_t ifindex);
/*
 * Whether a SYN from <own> to <backend> has left by such an interface since <since_ns>. Any thread.
 */
bool lb_steer_saw_syn(const struct lb_steer *steer, const struct lb_addr *own,
		      const struct lb_addr *backend, uint64_t since_ns);
/* Writes the names of these interfaces, such as "lo, eth0". Returns <buf>. */
const char *lb_steer_attached(const struct lb_steer *steer, char *buf, size_t size);

/*
 * Removes the filters and pins of <instance>, unless one of its daemons uses them. With <tell>,
 * prints a line to stdout for each. 0 or -errno.
 */
int lb_steer_unload(const char *instance, bool tell);

/* --- UDP flows: the thread of their worker ---------------------------------------------------- */

struct lb_steer_key;

/*
 * Steers the answers of a flow, with their fragments and ICMP errors. <flow> has the socket's port,
 * and the backend sees the port <shown>, in network byte order. Returns 0 or -errno.
 */
int lb_steer_add_udp(const struct lb_steer *steer, const struct lb_steer_key *flow, uint16_t shown);
void lb_steer_remove_udp(const struct lb_steer *steer, const struct lb_steer_key *flow,
			 uint16_t shown);

/* Returns the port that the backend of <flow> sees; 0: there is no such flow. */
typedef uint16_t (*lb_steer_shown_fn)(void *arg, const struct lb_steer_key *flow);
/* Removes the entries that <shown> does not confirm: an earlier daemon has left them. */
void lb_steer_sweep_udp(const struct lb_steer *steer, lb_steer_shown_fn shown, void *arg);

#endif
