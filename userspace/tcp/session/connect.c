/* SPDX-License-Identifier: MIT */
/*
 * The select and connect stages. All that the client notices of them is the delay. Bytes that it
 * has sent already wait in its socket, which this file must never read.
 *
 *   select.c has a backend -> connect -> connected: the next stage
 *        ^    |     |            |
 *        |    |     |            +-- failed: another one at once
 *        |    |     +-- one is full: wait in the queue
 *        |    +-- all have failed this client: pause, then all may be tried again
 *        +----+
 *
 * connect_plan.c decides on each of these steps.
 */
#include "tcp/session/connect.h"

#include <errno.h>
#include <string.h>
#include <sys/param.h>
#include <sys/socket.h>
#include <unistd.h>

#include "backend/failed_tries.h"
#include "base/cleanup.h"
#include "base/shortage.h"
#include "base/unix_addr.h"
#include "kernel/nat/nat.h"
#include "kernel/nat/unheard.h"
#include "rule/limits/client_key.h"
#include "rule/sticky.h"
#include "tcp/nat/leases.h"
#include "tcp/nat/record.h"
#include "tcp/session/closed_client.h"
#include "tcp/session/connect_socket.h"
#include "tcp/session/connect_source.h"
#include "tcp/session/target.h"
#include "tcp/session/terms.h"
#include "tcp/sockets/tls_relay.h"

/* Tries that fail at once make no event. After so many, the worker's other flows get a turn. */
#define TRIES_AT_ONCE 32u
/* Time between two looks of a session that is held back. */
#define HELD_MS 5u
/* Stands for a wait without a time limit. */
#define ENDLESS_MS (365 * 24 * 3600 * 1000ull)
/* Time for which a client waits for the backlog of a unix socket, if it has another backend. */
#define BACKLOG_MS 100u
/* The error for a backend that no address can be used for. No connect(2) of TCP returns it. */
#define NO_SOURCE EDESTADDRREQ

/* Makes <b>, which lb_select has just selected, the backend of this session, and counts the try. */
static void connect_backend_set(struct lb_session *s, struct lb_backend *b)
{
	s->backend = b;
	s->tries++;
	s->passed_over = false;
	lb_terms_renew_header(s);
	s->plan.probes = lb_backend_probation(b);
	s->try_ns = lb_loop_now_ns(s->env->carrier.loop);
	lb_backend_count_connection(b);
	if (b->same_host)
		lb_carrier_bypass(&s->pair);
}

static bool connect_is_down(const struct lb_session *s)
{
	return __atomic_load_n(&s->backend->out, __ATOMIC_RELAXED) & LB_BACKEND_DOWN;
}

/*
 * Notes for both logs why the try to connect to the session's backend has failed. <cause> is for
 * the daemon's log; NULL: it has the reason already.
 */
static void connect_note_failure(struct lb_session *s, enum lb_try_failure failure, int error,
				 const char *cause)
{
	const struct lb_failed_try t = {
		.addr = lb_session_target(s), .failure = failure, .error = error};
	/* A refusal shows that the host lives, and its other sessions may too. */
	bool silent = failure == LB_TRY_TIMEOUT || failure == LB_TRY_UNREACHABLE;

	lb_failed_tries_add(&s->failed_tries, &t);
	/* The client's next connection would leave a dead host, so this one may too. */
	s->port_closed = lb_session_port_may_be_closed(s) && !(silent && connect_is_down(s));
	s->port_silent = s->port_closed && silent && s->served_by->config->health_check.enabled &&
			 s->backend->config->check.enabled;
	if (s->sticky && silent)
		lb_select_end_doubt(s->served_by->select, s->backend);
	/* Only a socket learns before its timeout that the host is gone. */
	if (silent && !s->port_closed && s->env->limits->nat)
		lb_nat_lease_revoke(s->env->limits->nat, s->backend, s->try_ns);
	if (cause && !s->port_closed)
		lb_failed_tries_log(s->served_by->config->name, s->backend, failure, cause, 1);
}

static void connect_note_error(struct lb_session *s, int error)
{
	/* connect_socket.c logs that no local port is left. */
	connect_note_failure(s, lb_try_failure_of(error), error,
			     error == EADDRNOTAVAIL ? NULL : strerror(error));
}

/* The backend with <id> has failed the sticky client. */
static void connect_tell_sticky(const struct lb_session *s, uint64_t id)
{
	const struct lb_rule_config *config = s->served_by->config;

	/* Without a retry, only the client's next connection can find another backend. */
	lb_select_sticky_failed(s->served_by->select, s->sticky, id,
				config->redispatch && !config->retries);
}

static enum lb_blame connect_blame_for_error(const struct lb_session *s)
{
	return s->from_client ? LB_BLAME_UNCONFIRMED : LB_BLAME_BACKEND;
}

/* Returns the client of lb_rule.failed. */
static uint64_t connect_suspect(const struct lb_session *s, enum lb_blame blame)
{
	if (blame == LB_BLAME_UNCONFIRMED)
		return LB_FAILURE_UNCONFIRMED;
	return blame == LB_BLAME_EITHER ? lb_client_hash(&s->client) : 0;
}

/* Gives up the session's backend and closes the connection to it. */
static void connect_backend_drop(struct lb_session *s, enum lb_blame blame)
{
	struct lb_leg *leg = &s->pair.leg[LB_LEG_BACKEND];
	bool counts = blame != LB_BLAME_NAME && blame != LB_BLAME_NONE && !s->port_closed;
	/* A refused name blames no backend, but the client must not stay bound to this one. */
	bool tells_sticky = s->sticky && (counts || blame == LB_BLAME_NAME);
	uint64_t id = s->backend->id;
	int fd = leg->watch.fd;

	if (counts)
		lb_account_failed(&s->env->account, s->served_by, s->backend, 1,
				  connect_suspect(s, blame));
	/* If neither the rule nor the SNI route has a bypass, only this backend needed one. */
	if (!s->rule->same_host && !s->served_by->same_host)
		lb_carrier_end_bypass(&s->pair);
	/* `affinity_retries` is only for the client's own backend. */
	if (tells_sticky &&
	    lb_sticky_identity(s->sticky->table, s->backend) != s->plan.sticky_before)
		s->plan.sticky_before = 0;
	lb_slots_release_backend(&s->slots);
	if (tells_sticky)
		connect_tell_sticky(s, id);
	s->nat_unanswered = false;
	lb_tls_relay_release(leg);
	leg->lead_out = 0;
	leg->tls.alerted = leg->readable = leg->until_empty = false;
	if (fd < 0)
		return;
	lb_watch_remove(s->env->carrier.loop, &leg->watch);
	close(fd);
}

/*
 * The backlog of a unix socket is full. TCP would repeat its SYN, so the session repeats its
 * connect, without a socket meanwhile. Returns 0; -ETIMEDOUT when the try has had its time; or
 * -EBUSY when another backend may serve the client sooner.
 */
static int connect_await_backlog(struct lb_session *s)
{
	struct lb_loop *loop = s->env->carrier.loop;
	uint64_t now_ns = lb_loop_now_ns(loop), waited_ms = (now_ns - s->try_ns) / 1000000;

	if (waited_ms >= s->served_by->config->timeouts.connect_ms)
		return -ETIMEDOUT;
	if (waited_ms >= BACKLOG_MS && lb_plan_has_other(s))
		return -EBUSY;
	lb_timer_start(loop, &s->timer, lb_unix_pause_ms(waited_ms, now_ns ^ (uintptr_t)s));
	return 0;
}

/*
 * Begins to connect to s->backend, for up to <ms>. Returns 0 when an event or the timer will tell
 * the result, or -errno.
 */
static int connect_start_connect(struct lb_session *s, uint64_t ms)
{
	struct lb_loop *loop = s->env->carrier.loop;
	struct lb_leg *leg = &s->pair.leg[LB_LEG_BACKEND];
	LB_AUTO_CLOSE int fd = lb_connect_source_choose(s) ? lb_connect_socket(s) : -NO_SOURCE;
	int err;

	if (fd == -EAGAIN && lb_addr_is_unix(&s->backend->addr))
		return connect_await_backlog(s);
	if (fd < 0)
		return LB_TAKE_FD(fd);
	err = lb_watch_add(loop, &leg->watch, fd, LB_LEG_EVENTS, s->pair.on_event);
	if (err)
		return err;
	(void)LB_TAKE_FD(fd); /* leg->watch has it now */
	lb_connect_source_wait(s, ms);
	return 0;
}

/*
 * Starts the timer of a session in the queue. It fires when the wait times out, or earlier when the
 * session may try the backends again that have failed it.
 */
static void connect_start_wait_timer(struct lb_session *s)
{
	struct lb_loop *loop = s->env->carrier.loop;
	uint64_t now = lb_loop_now_ms(loop);
	uint64_t ms = s->wait_until_ms > now ? s->wait_until_ms - now : 1;
	uint64_t round_ms = lb_plan_round_ms(s);

	lb_timer_start(loop, &s->timer, round_ms ? MIN(ms, round_ms) : ms);
}

/* The session cannot wait, or no longer, for <reason>. LB_STEP_NEXT: it has more to try. */
static enum lb_step connect_give_up_waiting(struct lb_session *s, enum lb_reason reason)
{
	s->reason = reason;
	return lb_plan_give_up_waiting(s) ? LB_STEP_NEXT : LB_STEP_CLOSE;
}

/* Puts the session into the queue, because every backend that <ask> accepts is full. */
static enum lb_step connect_wait_for_room(struct lb_session *s, const struct lb_select_ask *ask)
{
	const struct lb_queue_config *queue = &s->served_by->config->queue;
	uint64_t now_ms = lb_loop_now_ms(s->env->carrier.loop);
	int err;

	if (!queue->max)
		return connect_give_up_waiting(s, LB_REASON_BACKEND_LIMIT);
	if (lb_closed_client_is_dropped(s, queue))
		return LB_STEP_CLOSE;
	s->waiter.ask = *ask;
	s->waiter.client = lb_client_hash(&s->client);
	s->waiter.wakeups = &s->env->wakeups;
	err = lb_select_wait(s->served_by->select, &s->waiter, queue->max);
	if (err == -ENOSPC)
		return connect_give_up_waiting(s, LB_REASON_QUEUE_FULL);
	s->reason = err ? LB_REASON_FULL : LB_REASON_BACKEND_LIMIT;
	if (err)
		return LB_STEP_CLOSE;
	s->waiting = true;
	s->passed_over = false;
	/* A session that has left the queue for a try in vain goes on with the same wait. */
	if (s->wait_until_ms <= now_ms)
		s->wait_until_ms = now_ms + (queue->timeout_ms ?: ENDLESS_MS);
	connect_start_wait_timer(s);
	return LB_STEP_WAIT;
}

/* Like connect_start_connect(), but waits first while the rule's old connections are reset. */
static int connect_start_when_free(struct lb_session *s, uint64_t ms)
{
	s->held = lb_select_is_held(s->served_by->select);
	if (!s->held)
		return connect_start_connect(s, ms);
	lb_timer_start(s->env->carrier.loop, &s->timer, HELD_MS);
	return 0;
}

/* The connect to s->backend could not begin. LB_STEP_NEXT: the caller should try the next one. */
static enum lb_step connect_on_start_failed(struct lb_session *s, int err)
{
	/* The selection passes over such backends, unless a reload has just changed them. */
	if (err == -NO_SOURCE) {
		connect_backend_drop(s, LB_BLAME_NONE);
		s->plan.uncounted++;
		s->reason = LB_REASON_NO_SOURCE;
		return LB_STEP_NEXT;
	}
	/*
	 * If no local port is left towards this backend, another backend may still be reachable.
	 * The backend is not to blame for that, nor has it failed if it is only busy.
	 */
	connect_note_error(s, -err);
	connect_backend_drop(s, lb_is_own_shortage(err) || err == -EADDRNOTAVAIL || err == -EBUSY
					? LB_BLAME_NONE
					: connect_blame_for_error(s));
	s->reason = err == -EADDRNOTAVAIL ? LB_REASON_NO_PORT
		    : err == -ETIMEDOUT   ? LB_REASON_CONNECT_TIMEOUT
					  : LB_REASON_CONNECT_FAILED;
	if (!lb_is_own_shortage(err))
		return LB_STEP_NEXT;
	/* This host lacks memory or descriptors: another backend would not help. */
	s->reason = LB_REASON_FULL;
	return LB_STEP_CLOSE;
}

/* Gives back <b>, which is not for this client. LB_STEP_NEXT: another backend may be. */
static enum lb_step connect_pass_over(struct lb_session *s, struct lb_backend *b)
{
	struct lb_tried *tried = &s->plan.tried;
	/* Passing over costs no try, so new rounds could begin with it for ever. */
	bool goes_on = (!s->passed_over || tried->count) && !lb_tried_add(tried, b->id);
	const struct lb_select_ask ask = {.tried = lb_tried_ids(tried),
					  .tried_count = tried->count};

	s->passed_over = true;
	s->backend = b;
	lb_slots_release_backend(&s->slots);
	if (goes_on && lb_select_accepts_any(s->served_by->select, &ask))
		return LB_STEP_NEXT;
	s->reason = LB_REASON_NO_BACKEND;
	s->pair.detail = "a reload has changed the backends together with TLS or routes";
	return LB_STEP_CLOSE;
}

/*
 * Connects to <b>, which was selected for this session, for up to <ms>. Returns LB_STEP_NEXT when
 * <b> is not usable and the caller should try the next backend.
 */
static enum lb_step connect_try_backend(struct lb_session *s, struct lb_backend *b, uint64_t ms)
{
	enum lb_terms_verdict verdict = lb_terms_judge(s, b);
	int err;

	s->held = s->awaits_terms = verdict == LB_TERMS_CHANGING;
	if (verdict == LB_TERMS_OUTDATED)
		return connect_pass_over(s, b);
	if (s->awaits_terms) {
		s->backend = b;
		lb_timer_start(s->env->carrier.loop, &s->timer, HELD_MS);
		return LB_STEP_WAIT;
	}
	s->port_closed = s->port_silent = false;
	connect_backend_set(s, b);
	if (!lb_session_aim(s)) {
		connect_backend_drop(s, LB_BLAME_NONE);
		return LB_STEP_CLOSE;
	}
	err = lb_plan_note_try(&s->plan, b->id);
	if (!err)
		err = connect_start_when_free(s, ms);
	return err ? connect_on_start_failed(s, err) : LB_STEP_WAIT;
}

static enum lb_step connect_pause(struct lb_session *s, uint64_t ms)
{
	if (lb_closed_client_is_dropped(s, &s->served_by->config->queue))
		return LB_STEP_CLOSE;
	s->pausing = true;
	lb_timer_start(s->env->carrier.loop, &s->timer, ms);
	return LB_STEP_WAIT;
}

/* Takes the next step of the plan. Returns LB_STEP_NEXT if another one has to follow at once. */
static enum lb_step connect_take_step(struct lb_session *s, uint64_t selected)
{
	const struct lb_plan_step step = lb_plan_next(s, selected);

	switch (step.action) {
	case LB_PLAN_CONNECT:
		return connect_try_backend(s, step.backend, step.ms);
	case LB_PLAN_QUEUE:
		return connect_wait_for_room(s, &step.ask);
	case LB_PLAN_PAUSE:
		return connect_pause(s, step.ms);
	case LB_PLAN_REFUSE:
		break;
	}
	return LB_STEP_CLOSE;
}

/*
 * Tries the next backend. Before the call s->reason must hold the reason to close the session with
 * if no backend is left to try. For <selected> see lb_select_ask.
 */
static enum lb_step connect_try_from(struct lb_session *s, uint64_t selected)
{
	for (uint32_t i = 0; i < TRIES_AT_ONCE; i++) {
		enum lb_step step = connect_take_step(s, i ? 0 : selected);

		if (step != LB_STEP_NEXT)
			return step;
	}
	return connect_pause(s, 1);
}

static enum lb_step connect_try_next(struct lb_session *s)
{
	return connect_try_from(s, 0);
}

/*
 * Whether an earlier backend has returned since the session was granted <b>. The reset of the
 * backup's connections has then missed this one. A client that keeps its backup would only ask for
 * it again, and pass its slot from one waiting client to the next for ever.
 */
static bool connect_is_relieved(const struct lb_session *s, const struct lb_backend *b)
{
	const struct lb_rule_config *config = s->served_by->config;

	if (config->on_up == LB_ON_UP_KEEP && (s->sticky || s->waiter.ask.only.id))
		return false;
	return config->backups == LB_BACKUPS_FIRST && config->health_check.enabled && b->backup &&
	       lb_backend_is_eligible(b) && !lb_select_is_serving(s->served_by->select, b);
}

enum lb_step lb_connect_granted(struct lb_session *s)
{
	struct lb_backend *b = lb_select_dequeue(s->served_by->select, &s->waiter);
	enum lb_step step;

	s->waiting = false;
	if (b && connect_is_relieved(s, b)) {
		s->backend = b;
		lb_slots_release_backend(&s->slots);
		return connect_try_next(s);
	}
	step = b ? connect_try_backend(s, b, s->served_by->config->timeouts.connect_ms)
		 : connect_give_up_waiting(s, LB_REASON_QUEUE_TIMEOUT);
	return step == LB_STEP_NEXT ? connect_try_next(s) : step;
}

static void connect_end_search(struct lb_session *s)
{
	if (s->plan.searches)
		lb_sticky_connects_end(s->sticky);
	s->plan.searches = false;
}

void lb_connect_served(struct lb_session *s)
{
	if (s->sticky)
		lb_sticky_served(s->sticky, s->backend, s->connected_ns / 1000000);
	connect_end_search(s);
}

void lb_connect_exit(struct lb_session *s)
{
	if (s->waiting) {
		s->waiting = false;
		s->backend = lb_select_dequeue(s->served_by->select, &s->waiter);
		lb_slots_release_backend(&s->slots);
	}
	connect_end_search(s);
}

/* Takes over the tries that have failed on the path `nat`. */
static void connect_note_nat_tries(struct lb_session *s, struct lb_nat *nat,
				   const struct lb_nat_failures *failed)
{
	if (!failed->count)
		return;
	_Static_assert(LB_NAT_TRIES_MAX <= LB_TRIED_FEW, "adding them cannot fail");
	for (uint32_t i = 0; i < failed->count; i++)
		(void)lb_plan_note_try(&s->plan, lb_nat_backend(nat, failed->backend[i])->id);
	s->tries = failed->count;
	if (s->sticky)
		connect_tell_sticky(s, s->plan.last_tried);
	s->try_ns = lb_loop_now_ns(s->env->carrier.loop);
	s->reason = LB_REASON_CONNECT_FAILED;
	lb_nat_record_tries(nat, failed, &s->failed_tries);
}

/* Why the programs have left the client. They do not tell a full backend from one that is out. */
static enum lb_why connect_why_left(const struct lb_session *s, enum lb_nat_counter left)
{
	if ((left == LB_NAT_COUNT_UP_FULL || left == LB_NAT_COUNT_UP_STICKY) &&
	    lb_select_serving(s->served_by->select).tier == LB_SELECT_NO_TIER)
		return LB_WHY_NO_BACKEND;
	return lb_nat_record_why(left);
}

/* Goes on where the path `nat` has left the client: HANDED, RETRIES and TIMEOUTS in lb/nat.h. */
static enum lb_step connect_resume(struct lb_session *s, struct lb_nat *nat)
{
	struct lb_loop *loop = s->env->carrier.loop;
	struct lb_nat_handed handed;
	uint64_t selected = 0;
	enum lb_step step;

	/* The program has not seen the SYN as the listener got it. */
	s->nat_why = LB_WHY_UNSEEN;
	if (!lb_nat_take_handed(nat, s->rule->index, &s->client, lb_loop_now_ns(loop), &handed))
		return connect_try_next(s);
	s->nat_why = connect_why_left(s, handed.why);
	s->nat_unanswered = handed.why == LB_NAT_COUNT_UP_SILENT;
	connect_note_nat_tries(s, nat, &handed.failed);
	if (handed.backend < LB_NAT_BACKENDS_MAX)
		selected = lb_nat_backend(nat, handed.backend)->id;
	if (handed.failed.unheard)
		lb_nat_note_unheard(nat, &s->client, &handed);
	/* The program has begun a try at that backend. */
	if (selected && !lb_config_moves_at_once(s->served_by->config) &&
	    (s->nat_unanswered || handed.why == LB_NAT_COUNT_UP_RETRY))
		s->plan.last_tried = selected;
	step = connect_try_from(s, selected);
	if (step == LB_STEP_WAIT && s->nat_unanswered && !s->held && s->backend &&
	    s->backend->id == selected)
		lb_connect_source_resume(s, handed.waited_ns / 1000000);
	return step;
}

enum lb_step lb_connect_enter(struct lb_session *s)
{
	s->reason = LB_REASON_NO_BACKEND;
	lb_connect_source_enter(s);
	lb_terms_renew_header(s);
	lb_slots_hold_sticky(&s->slots, &s->client, NULL);
	if (s->sticky && !s->plan.searches)
		lb_sticky_connects(s->sticky);
	s->plan.searches = s->sticky;
	if (s->sticky && !s->tries)
		s->plan.sticky_before = __atomic_load_n(&s->sticky->backend, __ATOMIC_RELAXED);
	/* A session that a limit has refused may enter a second time: see recheck.h. */
	if (s->nat_why)
		return connect_try_next(s);
	s->nat_why = __atomic_load_n(&s->rule->nat_why, __ATOMIC_RELAXED);
	if (s->nat_why || !s->env->limits->nat)
		return connect_try_next(s);
	return connect_resume(s, s->env->limits->nat);
}

enum lb_step lb_connect_retry(struct lb_session *s)
{
	lb_timer_stop(s->env->carrier.loop, &s->timer);
	s->connected_ns = 0;
	connect_note_failure(s, LB_TRY_TLS, 0, s->pair.detail);
	connect_backend_drop(s, s->tls_blame);
	s->tls_blame = LB_BLAME_BACKEND;
	return connect_try_next(s);
}

/* Returns why the connection has failed that is being established: a positive errno. */
static int connect_error_of(const struct lb_leg *backend)
{
	socklen_t len = sizeof(int);
	int error = 0;

	if (getsockopt(backend->watch.fd, SOL_SOCKET, SO_ERROR, &error, &len) || !error)
		return ECONNABORTED;
	return error;
}

static enum lb_step connect_on_client_event(struct lb_session *s, uint32_t events)
{
	enum lb_step step = lb_session_client_waits(s, events);

	if (step == LB_STEP_WAIT && (s->waiting || s->pausing) &&
	    lb_closed_client_is_dropped(s, &s->served_by->config->queue))
		return LB_STEP_CLOSE;
	return step;
}

enum lb_step lb_connect_event(struct lb_session *s, unsigned int leg, uint32_t events)
{
	struct lb_leg *backend = &s->pair.leg[LB_LEG_BACKEND];

	if (leg == LB_LEG_CLIENT)
		return connect_on_client_event(s, events);
	if (events & EPOLLERR) {
		connect_note_error(s, connect_error_of(backend));
		connect_backend_drop(s, connect_blame_for_error(s));
		s->reason = LB_REASON_CONNECT_FAILED;
		return connect_try_next(s);
	}
	if (!(events & EPOLLOUT))
		return LB_STEP_WAIT;
	lb_timer_stop(s->env->carrier.loop, &s->timer);
	s->connected_ns = lb_loop_now_ns(s->env->carrier.loop);
	lb_account_connected(&s->env->account, s->served_by, s->backend,
			     (s->connected_ns - s->try_ns) / 1000);
	lb_connect_source_connected(s);
	lb_terms_renew_header(s);
	lb_carrier_note_backend(&s->pair, &s->backend->addr);
	if (s->env->limits->nat && !backend->is_unix)
		lb_nat_lease_earn(s->env->limits->nat, s->backend,
				  s->pair.leg[LB_LEG_CLIENT].watch.fd, backend->watch.fd,
				  s->try_ns);
	if (s->nat_unanswered)
		__atomic_fetch_add(&lb_nat_terms(s->env->limits->nat)->missed, 1, __ATOMIC_RELAXED);
	/* The backend may have sent data, or closed, right after the TCP handshake. */
	backend->readable = events & (EPOLLIN | EPOLLRDHUP);
	backend->until_empty = events & (EPOLLRDHUP | EPOLLHUP | EPOLLPRI);
	return LB_STEP_NEXT;
}

/*
 * The wait in the queue has timed out, or the session may try the backends again that have failed
 * it.
 */
static enum lb_step connect_on_wait_timeout(struct lb_session *s)
{
	if (lb_loop_now_ms(s->env->carrier.loop) < s->wait_until_ms) {
		/* Other workers read the ids until the queue has forgotten them. */
		if (lb_plan_round_ms(s)) {
			lb_select_forget_tried(s->served_by->select, &s->waiter);
			lb_tried_clear(&s->plan.tried);
		}
		connect_start_wait_timer(s);
		return LB_STEP_WAIT;
	}
	/* If the session was given a backend at the last moment, it goes on with that one. */
	return lb_connect_granted(s);
}

/* The session was held back, or has found the backlog of a unix socket full. */
static enum lb_step connect_on_held_timeout(struct lb_session *s)
{
	enum lb_step step;
	int err;

	if (s->held)
		s->try_ns = lb_loop_now_ns(s->env->carrier.loop);
	err = connect_start_when_free(s, s->served_by->config->timeouts.connect_ms);
	step = err ? connect_on_start_failed(s, err) : LB_STEP_WAIT;
	return step == LB_STEP_NEXT ? connect_try_next(s) : step;
}

/*
 * The backend has not answered. If it answers our own address, passive health must not eject it:
 * it may serve other clients, and it has to return as soon as its routes are right.
 */
static enum lb_step connect_on_silence(struct lb_session *s, enum lb_silence silence)
{
	switch (silence) {
	case LB_SILENCE_GOES_ON:
		return LB_STEP_WAIT;
	case LB_SILENCE_TIMEOUT:
		connect_note_error(s, ETIMEDOUT);
		s->reason = LB_REASON_CONNECT_TIMEOUT;
		break;
	case LB_SILENCE_UNEXPLAINED:
		connect_note_failure(s, LB_TRY_TIMEOUT, ETIMEDOUT, NULL);
		s->reason = LB_REASON_CONNECT_TIMEOUT;
		break;
	case LB_SILENCE_BACKEND:
		connect_note_failure(s, LB_TRY_NO_WAY_BACK, 0, NULL);
		lb_account_unanswered(&s->env->account, s->served_by, s->backend);
		s->reason = LB_REASON_NO_WAY_BACK;
		break;
	case LB_SILENCE_CLIENT:
		connect_note_failure(s, LB_TRY_NO_WAY_BACK, 0, NULL);
		s->reason = LB_REASON_CLIENT_NO_WAY_BACK;
		break;
	}
	connect_backend_drop(s, silence == LB_SILENCE_TIMEOUT ? LB_BLAME_BACKEND : LB_BLAME_NONE);
	return connect_try_next(s);
}

static enum lb_step connect_on_terms_timeout(struct lb_session *s)
{
	enum lb_step step =
		connect_try_backend(s, s->backend, s->served_by->config->timeouts.connect_ms);

	return step == LB_STEP_NEXT ? connect_try_next(s) : step;
}

enum lb_step lb_connect_timeout(struct lb_session *s)
{
	if (s->awaits_terms)
		return connect_on_terms_timeout(s);
	if (s->held)
		return connect_on_held_timeout(s);
	if (s->waiting)
		return connect_on_wait_timeout(s);
	if (s->pausing) {
		s->pausing = false;
		return connect_try_next(s);
	}
	if (s->pair.leg[LB_LEG_BACKEND].watch.fd < 0)
		return connect_on_held_timeout(s);
	return connect_on_silence(s, lb_connect_source_timeout(s));
}
