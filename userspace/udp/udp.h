/* SPDX-License-Identifier: MIT */
/*
 * The flows of all rules with `protocol: udp`. One worker runs them, so they need no lock, and a
 * client has one flow however many processors receive its datagrams. That worker's thread only,
 * unless a comment says otherwise.
 */
#ifndef LB_UDP_UDP_H
#define LB_UDP_UDP_H

#include "account/account.h"
#include "base/fd_budget.h"
#include "udp/table.h"

struct lb_udp;

/* All pointers are borrowed. */
struct lb_udp_opts {
	struct lb_account *account;
	struct lb_udp_table table;
	struct lb_fd_budget *fds;
	uint16_t port_min, port_max; /* local ports towards backends */
	bool paused;                 /* it waits for lb_udp_adopt() */
};

/* Returns 0 or -errno. It may be called before the worker runs. */
int lb_udp_new(struct lb_udp **ret, const struct lb_udp_opts *opts);
/* Closes the listeners, and ends the flows as `drained`. */
void lb_udp_stop(struct lb_udp *u);
/* Stops <u> and closes all sockets. Does nothing for NULL inside. */
void lb_udp_free(struct lb_udp **u);

/* --- listeners -------------------------------------------------------------------------------- */

struct lb_udp_listener;

/*
 * Returns a datagram socket that is bound to <addr>, or -errno. Unless it is <shared>, no other
 * socket can have that address. Any thread.
 */
int lb_udp_bind(const struct lb_addr *addr, bool shared);
/*
 * Makes a listener of <rule> with the datagram socket <fd>, which is bound to <addr>. It takes the
 * socket over on success. Returns 0 or -errno. Any thread.
 */
int lb_udp_listener_new(struct lb_udp_listener **ret, const struct lb_rule *rule,
			const struct lb_addr *addr, int fd);
/* Frees a listener that was not started. Does nothing for NULL inside. Any thread. */
void lb_udp_listener_free(struct lb_udp_listener **pl);
/* Reads the listener from now on. On success <u> owns it, and *pl becomes NULL. 0 or -errno. */
int lb_udp_listen(struct lb_udp *u, struct lb_udp_listener **pl);
/* Calls fn(arg, addr, fd) for each listener. */
void lb_udp_visit_listeners(struct lb_udp *u,
			    void (*fn)(void *arg, const struct lb_addr *addr, int fd), void *arg);
/* Gives each listener to the rule that <next> returns for its address. NULL closes it. */
void lb_udp_hand_listeners(struct lb_udp *u,
			   const struct lb_rule *(*next)(const struct lb_addr *addr, void *arg),
			   void *arg);

/* --- flows ------------------------------------------------------------------------------------ */

/* Counts the open flows of <which>. With <cut> it also ends them with <reason>. */
size_t lb_udp_select(struct lb_udp *u, struct lb_flows which, enum lb_reason reason, bool cut);
/* Brings the counters up to date with all open flows, and ends those that may not go on. */
void lb_udp_visit_all(struct lb_udp *u);

#endif
