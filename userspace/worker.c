/* SPDX-License-Identifier: MIT */
/* See worker.h. This file must never decide anything about a flow: session/ does that. */
#include "worker.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <lb/limits.h>

#include "base/cleanup.h"
#include "base/landlock.h"
#include "base/log.h"
#include "flow/collect.h"
#include "loop/thread.h"
#include "tcp/nat/flows.h"
#include "tcp/session/passive.h"
#include "tcp/session/returned.h"
#include "tcp/sockets/sockmap/sockmap.h"
#include "tcp/table/table.h"
#include "udp/udp.h"

struct lb_worker {
	struct lb_worker_opts opts;
	struct lb_flow_env env;
	struct lb_list listeners;
	struct lb_nat_shard *nat; /* NULL: it has no flow table, or the path is off */
	size_t rules_count;       /* atomic; later elements of opts.rules are not in service */
	struct lb_watch ring;
	struct lb_thread thread;
	/* atomic: when lb_worker_silent_ms() sent a message; 0: it is answered */
	uint64_t asked_ms;
};

static void worker_log_line(struct lb_account *a, const char *line, size_t len)
{
	struct lb_worker *w = lb_container_of(a, struct lb_worker, env.account);

	w->opts.log_line(w->opts.log_arg, w->opts.index, line, len);
}

static void worker_on_ring(struct lb_watch *watch, uint32_t events)
{
	lb_sockmap_ring_event(&lb_container_of(watch, struct lb_worker, ring)->env.carrier);
}

/* Lets the worker use the tables of sockmap, and watch its ring buffer for their events. */
static int worker_open_sockmap(struct lb_worker *w, const struct lb_worker_paths *paths)
{
	struct lb_carrier_env *env = &w->env.carrier;
	int err;

	env->sockmap_why = paths->sockmap_why;
	if (!paths->sockmap)
		return 0;
	env->slots = paths->slots;
	err = lb_watch_add(env->loop, &w->ring, lb_ring_fd(paths->sockmap, w->opts.index), EPOLLIN,
			   worker_on_ring);
	if (err)
		return err;
	env->sockmap = paths->sockmap;
	return 0;
}

static bool worker_admit(struct lb_account *a, uint32_t rule_index, int fd,
			 const struct lb_addr *client)
{
	struct lb_worker *w = lb_container_of(a, struct lb_worker, env.account);

	return lb_listeners_admit(&w->listeners, rule_index, fd, client);
}

static int worker_take(struct lb_account *a, uint32_t entry, enum lb_return_cause cause)
{
	return lb_returned_take(lb_container_of(a, struct lb_flow_env, account), entry, cause);
}

static struct lb_shard worker_shard(const struct lb_worker *w)
{
	return (struct lb_shard){w->opts.index, lb_shards_for(w->opts.count)};
}

/* Opens the flow table for the worker's shard of the flows without a session, if it has one. */
static int worker_open_flow_table(struct lb_worker *w, const struct lb_worker_paths *paths)
{
	struct lb_flow_table_opts opts = {
		.account = &w->env.account,
		.grafts = paths->grafts,
		.shard = worker_shard(w),
		.rules = w->opts.rules,
		.rules_count = w->opts.rules_max,
		.ports = w->opts.ports,
		.take = worker_take,
		.shared = paths->grafts_shared,
	};
	int err;

	w->env.carrier.grafts = paths->grafts;
	w->env.carrier.graft_why = paths->graft_why;
	w->env.carrier.grafts_come = false;
	if (!paths->grafts || opts.shard.index >= opts.shard.count)
		return 0;
	w->nat = lb_nat_flows_shard(paths->nat_flows, opts.shard, opts.account, worker_admit);
	opts.source = lb_nat_shard_source(w->nat);
	err = lb_flow_table_new(&w->env.flow_table, &opts);
	if (!err && w->nat)
		lb_nat_shard_start(w->nat, w->env.flow_table);
	if (!err)
		lb_flow_stores_add(&w->env.limits->stores, lb_flow_table_store(w->env.flow_table),
				   w->opts.index);
	return err;
}

void lb_worker_await_grafts(struct lb_worker *w)
{
	w->env.carrier.grafts_come = true;
}

int lb_worker_open_paths(struct lb_worker *w, const struct lb_worker_paths *paths)
{
	return worker_open_sockmap(w, paths) ?: worker_open_flow_table(w, paths);
}

void lb_worker_open_nat(struct lb_worker *w, struct lb_nat_flows *flows)
{
	if (!w->env.flow_table)
		return;
	w->nat = lb_nat_flows_shard(flows, worker_shard(w), &w->env.account, worker_admit);
	lb_flow_table_set_source(w->env.flow_table, lb_nat_shard_source(w->nat));
	lb_nat_shard_start(w->nat, w->env.flow_table);
	lb_nat_shard_serve(w->nat);
}

static void worker_stop_nat(struct lb_worker *w)
{
	lb_nat_shard_read(w->nat);
	lb_nat_shard_stop(w->nat);
}

uint32_t lb_worker_adopted(const struct lb_worker *w)
{
	return w->env.flow_table ? lb_flow_table_adopted(w->env.flow_table) : 0;
}

void lb_worker_lend_grafts(struct lb_worker *w)
{
	lb_nat_shard_lend(w->nat);
	worker_stop_nat(w);
	if (w->env.flow_table)
		lb_flow_table_hand_over(w->env.flow_table);
}

void lb_worker_take_grafts(struct lb_worker *w)
{
	/* The limits must see the program's flows again before the table frees their slots. */
	if (w->nat)
		lb_nat_shard_start(w->nat, w->env.flow_table);
	if (w->env.flow_table)
		lb_flow_table_take_back(w->env.flow_table);
	lb_nat_shard_serve(w->nat);
}

void lb_worker_inherit_grafts(struct lb_worker *w)
{
	if (w->env.flow_table)
		lb_flow_table_adopt_rest(w->env.flow_table);
}

struct lb_flow_env *lb_worker_env(struct lb_worker *w)
{
	return &w->env;
}

static void worker_do_granted(void *arg)
{
	lb_session_granted(arg);
}

/*
 * Tells the worker that waiting clients have got a backend. Any thread may call this. When memory
 * is too short for the message, the worker notices these clients when their waiting time is over.
 */
static void worker_wake(struct lb_wakeup_queue *wakeups)
{
	struct lb_flow_env *env = lb_container_of(wakeups, struct lb_flow_env, wakeups);

	(void)lb_loop_post(env->carrier.loop, worker_do_granted, env);
}

int lb_worker_new(struct lb_worker **ret, const struct lb_worker_opts *opts)
{
	LB_AUTO(lb_worker_free) struct lb_worker *w = calloc(1, sizeof(*w));
	struct lb_flow_env *env;
	int err;

	if (!w)
		return -ENOMEM;
	w->opts = *opts;
	w->ring.fd = -1;
	env = &w->env;
	w->rules_count = opts->rules_count;
	lb_list_init(&w->listeners);
	lb_list_init(&env->sessions);
	lb_list_init(&env->walks);
	lb_list_init(&env->probes.backends);
	lb_handshake_row_init(&env->handshakes);
	lb_recheck_init(env);
	lb_slab_init(&env->slab, sizeof(struct lb_session));
	lb_slab_init(&env->shares, sizeof(struct lb_bandwidth_share));
	lb_wakeup_queue_init(&env->wakeups, worker_wake);
	env->limits = opts->limits;
	env->carrier.pipes.budget = &opts->limits->fds;
	env->account.log_format = opts->log_format;
	env->account.log_line = opts->log_line ? worker_log_line : NULL;
	env->carrier.worker = opts->index;
	env->carrier.scratch = malloc(LB_SCRATCH_BYTES);
	/* calloc() does not touch the pages of unused elements, so those cost no memory. */
	env->account.counters = calloc(opts->rules_max, sizeof(*env->account.counters));
	if (!env->carrier.scratch || !env->account.counters)
		return -ENOMEM;
	err = lb_loop_new(&env->carrier.loop);
	env->account.loop = env->carrier.loop;
	if (err)
		return err;
	lb_stalled_init(env);
	env->carrier.sockmap_why = env->carrier.graft_why = LB_WHY_CHANGING;
	env->store = (struct lb_flow_store){.ops = &lb_session_store_ops, .account = &env->account};
	lb_flow_stores_add(&env->limits->stores, &env->store, opts->index);
	*ret = LB_TAKE_PTR(w);
	return 0;
}

/* --- listeners -------------------------------------------------------------------------------- */

int lb_worker_listen(struct lb_worker *w, struct lb_listener **pl)
{
	return lb_listener_start(pl, &w->env, &w->listeners);
}

void lb_worker_serve(struct lb_worker *w)
{
	lb_nat_shard_serve(w->nat);
}

void lb_worker_set_log(struct lb_worker *w, enum lb_log_format log_format,
		       void (*log_line)(void *arg, uint32_t worker, const char *line, size_t len),
		       void *log_arg)
{
	w->opts.log_line = log_line;
	w->opts.log_arg = log_arg;
	w->env.account.log_format = log_format;
	w->env.account.log_line = log_line ? worker_log_line : NULL;
}

void lb_worker_hand_listeners(struct lb_worker *w,
			      const struct lb_rule *(*next)(const struct lb_addr *addr, void *arg),
			      void *arg)
{
	lb_listeners_hand(&w->listeners, next, arg);
}

void lb_worker_visit_listeners(struct lb_worker *w,
			       void (*fn)(void *arg, const struct lb_addr *addr, int fd), void *arg)
{
	lb_listeners_visit(&w->listeners, fn, arg);
	if (w->env.udp)
		lb_udp_visit_listeners(w->env.udp, fn, arg);
}

void lb_worker_visit_tcp_listeners(struct lb_worker *w,
				   void (*fn)(void *arg, const struct lb_addr *addr, int fd),
				   void *arg)
{
	lb_listeners_visit(&w->listeners, fn, arg);
}

void lb_worker_close_replaced(struct lb_worker *w,
			      bool (*is_replaced)(const struct lb_rule *rule, uint16_t via,
						  void *arg),
			      void *arg)
{
	lb_listeners_close_replaced(&w->listeners, is_replaced, arg);
	if (w->env.udp)
		lb_udp_close_replaced(w->env.udp, is_replaced, arg);
}

void lb_worker_visit_rules(struct lb_worker *w,
			   void (*fn)(void *arg, const struct lb_rule *rule, int fd,
				      uint8_t *filter),
			   void *arg)
{
	lb_listeners_visit_rules(&w->listeners, fn, arg);
}

void lb_worker_freeze_sticky(struct lb_worker *w, bool on)
{
	lb_listeners_freeze_sticky(&w->listeners, on);
}

void lb_worker_hand_over_listeners(struct lb_worker *w,
				   bool (*is_kept)(const struct lb_addr *addr, void *arg),
				   void *arg)
{
	lb_listeners_hand_over(&w->listeners, is_kept, arg);
}

static size_t worker_count_rules(const struct lb_worker *w)
{
	return __atomic_load_n(&w->rules_count, __ATOMIC_ACQUIRE);
}

/*
 * Bars the thread from opening files (Landlock). The descriptors that the worker needs are open,
 * and all later ones are sockets and pipes.
 */
static void worker_leave_files(const struct lb_worker *w)
{
/* The sanitizers read the program's file for their reports. */
#if !defined(__SANITIZE_ADDRESS__) && !defined(__SANITIZE_THREAD__)
	int err = lb_landlock_no_files();

	if (err && !w->opts.index)
		lb_info("workers could open files, keys too: Landlock: %s", strerror(-err));
#endif
}

static void worker_enter(struct lb_thread *t)
{
	worker_leave_files(lb_container_of(t, struct lb_worker, thread));
}

int lb_worker_start(struct lb_worker *w)
{
	char name[sizeof(w->thread.name)];

	snprintf(name, sizeof(name), "worker-%u", w->opts.index);
	w->thread.enter = worker_enter;
	return lb_thread_start(&w->thread, w->env.carrier.loop, name);
}

/* --- messages --------------------------------------------------------------------------------- */

static void worker_do_drain(void *arg)
{
	struct lb_worker *w = arg;

	lb_listeners_stop(&w->listeners, true);
	if (w->env.udp)
		lb_udp_drain(w->env.udp);
}

void lb_worker_drain(struct lb_worker *w)
{
	(void)lb_loop_post(w->env.carrier.loop, worker_do_drain, w);
}

int lb_worker_collect(struct lb_worker *w, struct lb_counters *sums)
{
	return lb_collect(&w->env.limits->stores, &w->env.account, sums, worker_count_rules(w));
}

static void worker_do_turn(void *arg)
{
	struct lb_worker *w = arg;

	__atomic_store_n(&w->asked_ms, 0, __ATOMIC_RELAXED);
}

uint64_t lb_worker_silent_ms(struct lb_worker *w, uint64_t now_ms)
{
	uint64_t asked = 0;

	if (!__atomic_compare_exchange_n(&w->asked_ms, &asked, now_ms, false, __ATOMIC_RELAXED,
					 __ATOMIC_RELAXED))
		return now_ms > asked ? now_ms - asked : 0;
	/* When memory is too short for the message, that does not mean that the loop hangs. */
	if (lb_loop_post(w->env.carrier.loop, worker_do_turn, w))
		__atomic_store_n(&w->asked_ms, 0, __ATOMIC_RELAXED);
	return 0;
}

/* --- for a change of rules -------------------------------------------------------------------- */

void lb_worker_set_rules(struct lb_worker *w, size_t count)
{
	__atomic_store_n(&w->rules_count, count, __ATOMIC_RELEASE);
}

void lb_worker_forget_rule(struct lb_worker *w, uint32_t index)
{
	memset(&w->env.account.counters[index], 0, sizeof(w->env.account.counters[index]));
}

uint64_t lb_worker_active(const struct lb_worker *w, uint32_t index)
{
	return lb_count_read(&w->env.account.counters[index].active);
}

/* One worker's part of lb_workers_do(). */
struct worker_call {
	struct lb_loop_call call;
	struct lb_worker *worker;
	void (*fn)(struct lb_worker *w, uint32_t index, void *arg);
	void *arg;
};

static void worker_run_call(void *arg)
{
	struct worker_call *c = arg;

	c->fn(c->worker, c->worker->opts.index, c->arg);
}

void lb_workers_do(struct lb_worker *const *workers, uint32_t count,
		   void (*fn)(struct lb_worker *w, uint32_t index, void *arg), void *arg)
{
	struct worker_call calls[LB_WORKERS_MAX];

	for (uint32_t i = 0; i < count; i++) {
		calls[i].worker = workers[i];
		calls[i].fn = fn;
		calls[i].arg = arg;
		lb_loop_call_begin(workers[i]->env.carrier.loop, &calls[i].call, worker_run_call,
				   &calls[i]);
	}
	for (uint32_t i = 0; i < count; i++)
		lb_loop_call_wait(&calls[i].call);
}

void lb_workers_pause(struct lb_worker *const *workers, uint32_t count)
{
	for (uint32_t i = 0; i < count; i++)
		lb_thread_pause(&workers[i]->thread);
}

void lb_workers_resume(struct lb_worker *const *workers, uint32_t count)
{
	for (uint32_t i = 0; i < count; i++)
		lb_thread_resume(&workers[i]->thread);
}

/* --- the end ---------------------------------------------------------------------------------- */

static void worker_cut_sessions(struct lb_worker *w, uint32_t index, void *arg)
{
	lb_listeners_stop(&w->listeners, false);
	lb_flow_store_cut(&w->env.store, LB_FLOWS_ALL, LB_REASON_DRAINED);
}

static void worker_cut_entries(struct lb_worker *w, uint32_t index, void *arg)
{
	if (w->env.flow_table)
		lb_flow_store_cut(lb_flow_table_store(w->env.flow_table), LB_FLOWS_ALL,
				  LB_REASON_DRAINED);
	worker_stop_nat(w);
}

static void worker_do_stop(void *arg)
{
	struct lb_worker *w = arg;

	worker_cut_sessions(w, w->opts.index, NULL);
	if (w->env.udp)
		lb_udp_stop(w->env.udp);
	lb_loop_stop(w->env.carrier.loop);
}

static void worker_stop(struct lb_worker *w)
{
	if (!w || !w->thread.runs)
		return;
	while (lb_loop_post(w->env.carrier.loop, worker_do_stop, w))
		sched_yield(); /* out of memory: all that can be done is to try again */
	lb_thread_join(&w->thread);
}

void lb_workers_stop(struct lb_worker *const *workers, uint32_t count)
{
	bool all_run = true;

	for (uint32_t i = 0; i < count; i++)
		all_run = all_run && workers[i] && workers[i]->thread.runs;
	/* Sessions come first, because any of them may yet become an entry of any flow table. */
	if (all_run) {
		lb_workers_do(workers, count, worker_cut_sessions, NULL);
		lb_workers_do(workers, count, worker_cut_entries, NULL);
	}
	for (uint32_t i = count; i-- > 0;)
		worker_stop(workers[i]);
}

void lb_worker_free(struct lb_worker **pw)
{
	struct lb_worker *w = *pw;

	if (!w)
		return;
	*pw = NULL;
	if (w->env.carrier.loop) {
		lb_listeners_stop(&w->listeners, false);
		lb_udp_free(&w->env.udp);
		lb_timer_stop(w->env.carrier.loop, &w->env.stalled_look);
		lb_way_back_probes_fini(&w->env);
		lb_nat_shard_stop(w->nat);
		lb_flow_table_free(&w->env.flow_table);
		if (w->ring.fd >= 0)
			lb_watch_remove(w->env.carrier.loop, &w->ring);
		lb_loop_free(w->env.carrier.loop);
	}
	lb_pipe_pool_fini(&w->env.carrier.pipes);
	lb_slab_fini(&w->env.slab);
	lb_slab_fini(&w->env.shares);
	lb_wakeup_queue_fini(&w->env.wakeups);
	free(w->env.carrier.scratch);
	free(w->env.account.counters);
	free(w);
}

static void worker_do_nothing(struct lb_worker *w, uint32_t index, void *arg)
{
}

void lb_workers_sync(struct lb_worker *const *workers, uint32_t count)
{
	lb_workers_do(workers, count, worker_do_nothing, NULL);
}
