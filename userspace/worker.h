/* SPDX-License-Identifier: MIT */
/*
 * A worker is one thread with one loop, its listeners and its sessions. The main thread builds it,
 * and then starts it. Workers share nothing but what struct lb_worker_opts names.
 */
#ifndef LB_WORKER_H
#define LB_WORKER_H

#include "tcp/session/listener.h"
#include "tcp/session/session.h"

struct lb_sockmap_slots;
struct lb_worker;

struct lb_worker_opts {
	uint32_t index, count;      /* of this worker, and of all */
	struct lb_rule *rules;      /* borrowed, as are all pointers here */
	size_t rules_count;         /* rules in use at the start */
	uint32_t rules_max;         /* size of <rules> */
	struct lb_port_pool *ports; /* local ports for connections to backends */
	struct lb_flow_limits *limits;
	enum lb_log_format log_format; /* format of the access log */
	/*
	 * Called in the worker's thread with each line of the access log. The function must not
	 * block. NULL: there is no access log.
	 */
	void (*log_line)(void *arg, uint32_t worker, const char *line, size_t len);
	void *log_arg;
};

/* The kernel's paths. All pointers are borrowed. */
struct lb_worker_paths {
	struct lb_sockmap_tables *sockmap; /* NULL: sockmap is not in service, see <sockmap_why> */
	struct lb_sockmap_slots *slots;    /* slots of the sockmap tables; all workers share them */
	enum lb_why sockmap_why;
	struct lb_grafts *grafts; /* NULL: graft is not in service, see <graft_why> */
	bool grafts_shared;       /* the previous daemon still runs, and owns some grafted flows */
	enum lb_why graft_why;
	struct lb_nat_flows *nat_flows; /* NULL: the path `nat` is not in service */
};

/* Makes a worker that only relays. 0 or -errno. Free with lb_worker_free(). */
int lb_worker_new(struct lb_worker **ret, const struct lb_worker_opts *opts);
/* Lets the flows from before lb_worker_open_paths() be grafted later. Before the worker runs. */
void lb_worker_await_grafts(struct lb_worker *w);
/*
 * Lets new flows take the kernel's paths, and adopts those of an earlier daemon. Call it once for
 * each worker, in the order of the indexes, while none runs or all pause. 0 or -errno.
 */
int lb_worker_open_paths(struct lb_worker *w, const struct lb_worker_paths *paths);
/* Adds the path `nat`, if that was missing there. The same conditions apply. */
void lb_worker_open_nat(struct lb_worker *w, struct lb_nat_flows *flows);
/*
 * Makes the worker accept clients at the listener *pl. The worker owns the listener then, and *pl
 * becomes NULL. Call this in the worker's thread, or before that runs. Returns 0 or -errno.
 */
int lb_worker_listen(struct lb_worker *w, struct lb_listener **pl);
/*
 * Begins the work that needs listeners. Call this once, when the worker has got its first ones: in
 * its thread, or before that runs.
 */
void lb_worker_serve(struct lb_worker *w);
/* Replaces these members of lb_worker_opts. Call this in the worker's thread. */
void lb_worker_set_log(struct lb_worker *w, enum lb_log_format log_format,
		       void (*log_line)(void *arg, uint32_t worker, const char *line, size_t len),
		       void *log_arg);
/*
 * Gives the listeners at each address to the rule that <next> returns for it. Where <next> returns
 * NULL, the listeners accept the clients in their backlog, and are closed. Call this in the
 * worker's thread.
 */
void lb_worker_hand_listeners(struct lb_worker *w,
			      const struct lb_rule *(*next)(const struct lb_addr *addr, void *arg),
			      void *arg);
/*
 * These functions do what those of tcp/session/listener.h with the same verbs do,
 * for the listeners of <w>. Call them in the worker's thread.
 */
void lb_worker_visit_listeners(struct lb_worker *w,
			       void (*fn)(void *arg, const struct lb_addr *addr, int fd),
			       void *arg);
void lb_worker_visit_tcp_listeners(struct lb_worker *w,
				   void (*fn)(void *arg, const struct lb_addr *addr, int fd),
				   void *arg);
void lb_worker_close_replaced(struct lb_worker *w,
			      bool (*is_replaced)(const struct lb_rule *rule, uint16_t via,
						  void *arg),
			      void *arg);
void lb_worker_visit_rules(struct lb_worker *w,
			   void (*fn)(void *arg, const struct lb_rule *rule, int fd,
				      uint8_t *filter),
			   void *arg);
void lb_worker_freeze_sticky(struct lb_worker *w, bool on);
void lb_worker_hand_over_listeners(struct lb_worker *w,
				   bool (*is_kept)(const struct lb_addr *addr, void *arg),
				   void *arg);
/* Begins to serve in a thread of its own. 0 or -errno. */
int lb_worker_start(struct lb_worker *w);

/*
 * Returns how many grafted flows the worker took over from an earlier daemon. Call this right
 * after lb_worker_open_paths().
 */
uint32_t lb_worker_adopted(const struct lb_worker *w);

/*
 * These functions are about the worker's flow table. Call them for all workers, inside of
 * lb_workers_do(). lb_worker_lend_grafts() lets go of the table, so that another daemon can have
 * it. lb_worker_take_grafts() takes the table back. lb_worker_inherit_grafts() takes over the
 * grafted flows that the previous daemon still owned, because that daemon has ended.
 */
void lb_worker_lend_grafts(struct lb_worker *w);
void lb_worker_take_grafts(struct lb_worker *w);
void lb_worker_inherit_grafts(struct lb_worker *w);

/* The environment that all flows of the worker share. */
struct lb_flow_env *lb_worker_env(struct lb_worker *w);

/* Accepts the clients in the backlogs, then closes the listeners. Any thread may call this. */
void lb_worker_drain(struct lb_worker *w);
/*
 * Adds the worker's counters to <sums>, which has an element for each rule. All bytes of open flows
 * are included. The function waits for the worker (flow/collect.h), so any thread but the
 * worker's own may call it. Returns 0 or -ENOMEM.
 */
int lb_worker_collect(struct lb_worker *w, struct lb_counters *sums);

/*
 * Calls fn(worker, its index, arg) in the threads of all <count> <workers> at the same time, and
 * returns when all calls have returned (lb_loop_call()). Afterwards no worker uses a pointer that
 * it read before the call. The workers' own threads must not call this, nor the other functions
 * that take <workers>.
 */
void lb_workers_do(struct lb_worker *const *workers, uint32_t count,
		   void (*fn)(struct lb_worker *w, uint32_t index, void *arg), void *arg);
/* See lb_thread_pause(). */
void lb_workers_pause(struct lb_worker *const *workers, uint32_t count);
void lb_workers_resume(struct lb_worker *const *workers, uint32_t count);
/* Returns when each worker has handled all earlier messages. */
void lb_workers_sync(struct lb_worker *const *workers, uint32_t count);
/*
 * Sets how many elements of lb_worker_opts.rules may hold rules in service. No thread may collect
 * counters during this call.
 */
void lb_worker_set_rules(struct lb_worker *w, size_t count);
/* Resets the counters of rule <index>, which has no flow any more. The worker's thread. */
void lb_worker_forget_rule(struct lb_worker *w, uint32_t index);
/*
 * Returns how many flows of rule <index> the worker has begun, less those that it has seen end. Any
 * thread may call this.
 */
uint64_t lb_worker_active(const struct lb_worker *w, uint32_t index);

/*
 * Tests whether the worker's event loop runs, by a message that the loop has to answer. Returns for
 * how many ms an earlier message has had no answer; 0: all are answered, and a new one is sent.
 * <now_ms> is lb_clock_ms(). Any thread may call this.
 */
uint64_t lb_worker_silent_ms(struct lb_worker *w, uint64_t now_ms);

/*
 * Cuts the flows that are left, and ends the threads. If some of <workers> are NULL or were never
 * started, the flows in the kernel stay.
 */
void lb_workers_stop(struct lb_worker *const *workers, uint32_t count);
/* Call this after lb_workers_stop(), or for a worker that was never started. NULL is fine. */
void lb_worker_free(struct lb_worker **w);

#endif
