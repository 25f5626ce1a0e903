/* SPDX-License-Identifier: MIT */
/*
 * The flows of all rules with `protocol: udp`. Up to 16 workers keep them (shard.h). These
 * functions take the last worker's shard, in that worker's thread, unless a comment says otherwise.
 */
#ifndef LB_UDP_UDP_H
#define LB_UDP_UDP_H

#include "base/cleanup.h"
#include "base/fd_budget.h"
#include "flow/store.h"
#include "loop/loop.h"
#include "udp/table/table.h"

#define LB_UDP_SHARDS_MAX 16u

struct lb_steer;
struct lb_udp;

/* All pointers are borrowed. */
struct lb_udp_opts {
	struct lb_account *account;
	/* The accounts of the other workers that may keep flows, from <first_other> on. */
	struct lb_account *others[LB_UDP_SHARDS_MAX - 1];
	uint32_t first_other, others_count;
	struct lb_udp_table table;
	struct lb_udp_program *program; /* that works on <table>; NULL: <why> there is none */
	enum lb_why why;
	struct lb_fd_budget *fds;
	const struct lb_steer *const
		*steer;              /* atomic; NULL inside until `source: client` is used */
	uint16_t port_min, port_max; /* local ports towards backends */
	int history_fd;              /* the file of port_history.h; -1: there is none */
	bool paused;                 /* it waits for lb_udp_adopt() */
};

/* Returns 0 or -errno. With <paused> it may be called before the workers run. */
int lb_udp_new(struct lb_udp **ret, const struct lb_udp_opts *opts);
/* Begins a stop. All clients are still served, but lb_udp_report.awaited only falls. */
void lb_udp_drain(struct lb_udp *u);
/*
 * Takes no further question after a drain. Call it until it returns true, which takes up to a
 * second: the last questions then have their answers.
 */
bool lb_udp_finish(struct lb_udp *u);
/*
 * Gives the kernel's program the routes of this host, now and whenever they change. Until then it
 * forwards nothing. Main thread, after it has dropped its capabilities. <u> may be NULL. Returns 0
 * or -errno.
 */
int lb_udp_follow_host(struct lb_udp *u);
/* Closes the listeners, and ends the flows as `drained`. The other workers must still run. */
void lb_udp_stop(struct lb_udp *u);
/* No worker may run. If they have, <u> must be stopped. Does nothing for NULL inside. */
void lb_udp_free(struct lb_udp **u);

/*
 * Makes the other workers wait until lb_udp_barrier_end(), so that they see several changes as one.
 * The functions that need this do it themselves. Calls may nest. Returns <home>, which may be NULL.
 */
struct lb_udp *lb_udp_barrier_begin(struct lb_udp *home);
void lb_udp_barrier_end(struct lb_udp **home);
/* Holds a barrier until the end of the block. */
#define LB_UDP_BARRIER(home)        \
	LB_AUTO(lb_udp_barrier_end) \
	__attribute__((unused)) struct lb_udp *barrier_ = lb_udp_barrier_begin(home)

/* --- listeners -------------------------------------------------------------------------------- */

struct lb_bound;
struct lb_udp_listener;

/*
 * Makes a listener of <rule> with a new socket at <addr>. Unless it is <shared>, no other program
 * can have that address. The ports of <u> are no obstacle, nor are the listeners in <bound>, to
 * which a listener on all addresses is added. <u> may be NULL, and then any thread may call this.
 * With <nonlocal>, this host need not have the address. A rule that a reload adds has no
 * configuration yet. Returns 0 or -errno.
 */
int lb_udp_listener_open(struct lb_udp_listener **ret, struct lb_udp *u, struct lb_bound *bound,
			 const struct lb_rule *rule, const struct lb_addr *addr, bool shared,
			 bool nonlocal);
/* The same with a hidden socket at the port <via> (base/hidden.h). Any thread. */
int lb_udp_listener_open_hidden(struct lb_udp_listener **ret, const struct lb_rule *rule,
				const struct lb_addr *addr, uint16_t via);
/* Returns the socket of <l>. */
int lb_udp_listener_fd(const struct lb_udp_listener *l);
/*
 * Makes a listener of <rule> with the datagram socket <fd>, which is bound to <addr>. It takes the
 * socket over on success. Returns 0 or -errno. Any thread.
 */
int lb_udp_listener_new(struct lb_udp_listener **ret, const struct lb_rule *rule,
			const struct lb_addr *addr, int fd);
/* Makes <l>, which was opened as shared, like one that was not. */
void lb_udp_listener_unshare(struct lb_udp_listener *l);
/* Frees a listener that was not started. Does nothing for NULL inside. Any thread. */
void lb_udp_listener_free(struct lb_udp_listener **pl);
/* Reads the listener from now on. On success <u> owns it, and *pl becomes NULL. 0 or -errno. */
int lb_udp_listen(struct lb_udp *u, struct lb_udp_listener **pl);
/* Whether a listener is bound to exactly <addr>. */
bool lb_udp_listens_at(const struct lb_udp *u, const struct lb_addr *addr);
/* Closes the listeners for which is_replaced(rule, via, arg) holds, after reading them. */
void lb_udp_close_replaced(struct lb_udp *u,
			   bool (*is_replaced)(const struct lb_rule *rule, uint16_t via, void *arg),
			   void *arg);
/* Calls fn(arg, addr, fd) for each listener. */
void lb_udp_visit_listeners(struct lb_udp *u,
			    void (*fn)(void *arg, const struct lb_addr *addr, int fd), void *arg);
/*
 * Another daemon is about to get the listeners, so they take all datagrams again. The flows of
 * removed listeners end, because that daemon may want their addresses. Until lb_udp_resume() it
 * may also bind our local ports.
 */
void lb_udp_expect_successor(struct lb_udp *u);
/* The service manager keeps the listeners for the next daemon, so a stop must not change them. */
void lb_udp_disown_listeners(struct lb_udp *u);
/*
 * Gives each listener to the rule that <next> returns for its address. NULL closes it. Flows drain
 * unless <covers> says that some listener will have their address. During a pause it may be NULL.
 */
void lb_udp_hand_listeners(struct lb_udp *u,
			   const struct lb_rule *(*next)(const struct lb_addr *addr, void *arg),
			   bool (*covers)(const struct lb_addr *addr, void *arg), void *arg);

/* --- flows ------------------------------------------------------------------------------------ */

/* Returns the store of the shard <index>; NULL: there are fewer. The last is that of <u>. */
struct lb_flow_store *lb_udp_flows(struct lb_udp *u, uint32_t index);
/*
 * From now on, flows of <rule> end as soon as their backend is out, even if no socket sees their
 * datagrams. With <u> NULL that stops, and it must before <u> is freed. Main thread.
 */
void lb_udp_observe(struct lb_udp *u, const struct lb_rule *rule);

#endif
