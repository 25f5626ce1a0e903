/* SPDX-License-Identifier: MIT */
/* See offload.h. A flow that begins, is answered and ends costs no system call here. */
#include "udp/offload/offload.h"

#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include <lb/flow.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "kernel/records.h"
#include "kernel/udp/program.h"
#include "rule/paths.h"
#include "udp/copy/copy.h"
#include "udp/keep_tracked.h"
#include "udp/lane.h"
#include "udp/offload/host.h"
#include "udp/range.h"
#include "udp/shard.h"

#define TICK_MS 2u
/* The tick while no datagram waits for it. The reader of a listener reads the ring anyway. */
#define SLOW_TICK_MS 20u
/* Most gates that wait for a slow tick. */
#define SLOW_OPENING_MAX 256u
/*
 * After so many ticks a gate opens although datagrams seem to wait. Either they were dropped on
 * their way up, or they come faster than the daemon reads them, and need the kernel most. A clock
 * would also count the time in which the daemon could not read, as under a CPU quota.
 */
#define ORDER_TICKS 50u
/* In this time the daemon reads all that a listener holds. */
#define STALE_MS 1000u
/* A larger datagram may have come in fragments, which the program does not look at. */
#define NEVER_CUT_BYTES 512u

/* --- which path a flow is on ------------------------------------------------------------------ */

static const enum lb_why offload_whys[LB_UDP_PASS_MAX_] = {
#define LB_UDP_PASS(symbol, word, why, help) LB_WHY_##why,
#include <lb/udp_passes.def>
#undef LB_UDP_PASS
};

/* Why the program may not forward for <e>, as far as the daemon knows. */
static enum lb_why offload_why_not(const struct lb_udp_entry *e)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	const struct lb_udp_side *client = &f->side[LB_LEG_CLIENT];
	const struct lb_udp_side *backend = &f->side[LB_LEG_BACKEND];
	enum lb_why why = lb_rule_why_not(e->rule->config, LB_CARRIER_GRAFT);

	if (why || !e->udp->offload)
		return why ? why : e->udp->opts.why;
	if (client->proof == LB_UDP_HELPED)
		return LB_WHY_FIREWALL;
	if (client->key.variant || backend->key.variant)
		return LB_WHY_ROUTE;
	if (lb_ip_is_mapped(client->key.peer) != lb_ip_is_mapped(backend->key.peer))
		return LB_WHY_FAMILY;
	/* Until an answer has got the port an outlet, another program may still bind it. */
	if (!f->first_ns && lb_udp_is_in_range(e))
		return LB_WHY_RANGE;
	return !client->seen || backend->proof == LB_UDP_TRANSLATED ? LB_WHY_UNSEEN : LB_WHY_NONE;
}

/* Why the program has last left a datagram of <f>, unless it only waited for a gate. */
static enum lb_why offload_pass_reason(const struct lb_udp_flow *f)
{
	for (unsigned int d = 0; d < 2; d++) {
		uint8_t reason = __atomic_load_n(&f->side[d].left, __ATOMIC_RELAXED);

		if (reason > LB_UDP_PASS_GATE && reason < LB_UDP_PASS_MAX_)
			return offload_whys[reason];
	}
	return LB_WHY_NONE;
}

void lb_udp_offload_note_path(struct lb_udp_entry *e, bool moved)
{
	struct lb_udp_flow *f = lb_udp_flow_of(e);
	enum lb_why why = offload_why_not(e);
	uint8_t forwarded = 0;

	/* An answer is also unseen if it comes by an interface without the program. */
	if ((!why || why == LB_WHY_UNSEEN) && offload_pass_reason(f))
		why = offload_pass_reason(f);
	for (unsigned int d = 0; d < 2; d++)
		forwarded =
			MAX(forwarded, __atomic_load_n(&f->side[d].forwarded, __ATOMIC_RELAXED));
	if (forwarded != LB_UDP_LATELY && why && moved)
		forwarded = LB_UDP_NEVER;
	f->side[0].forwarded = f->side[1].forwarded = MIN(forwarded, LB_UDP_EARLIER);
	if (!why && f->first_ns && !f->side[LB_LEG_BACKEND].seen)
		why = LB_WHY_UNSEEN;
	e->carrier = forwarded ? lb_udp_kernel_path(f) : LB_CARRIER_RELAY;
	if (forwarded)
		e->why = f->was_prepared ? LB_WHY_NONE : lb_rule_why_udp_graft(e->rule->config);
	else
		e->why = why ? why : LB_WHY_SHORT;
}

/* --- gates ------------------------------------------------------------------------------------ */

static void offload_tick_within(struct lb_udp_offload *o, uint64_t ms)
{
	if (!o->tick.armed || o->tick.due_ms > lb_loop_now_ms(o->udp->loop) + ms + 1)
		lb_timer_start(o->udp->loop, &o->tick, ms);
}

static void offload_set_gate(struct lb_udp_entry *e, unsigned int leg, uint32_t gate)
{
	__atomic_store_n(&lb_udp_flow_of(e)->side[leg].gate, gate, __ATOMIC_RELEASE);
}

static uint32_t offload_epoch(const struct lb_udp *u)
{
	return __atomic_load_n(&u->opts.table.meta->epoch, __ATOMIC_RELAXED);
}

bool lb_udp_offload_queue_check(struct lb_udp_entry *e)
{
	if (e->check != LB_UDP_CHECK_WANTED)
		return false;
	e->check = LB_UDP_CHECK_QUEUED;
	return true;
}

void lb_udp_offload_close_gates(struct lb_udp_entry *e)
{
	e->check = LB_UDP_NO_CHECK;
	offload_set_gate(e, LB_LEG_CLIENT, 0);
	offload_set_gate(e, LB_LEG_BACKEND, 0);
}

/* No answer can wait in a socket before the first question has left. */
static void offload_expect_answers(struct lb_udp_entry *e)
{
	offload_set_gate(e, LB_LEG_BACKEND, offload_epoch(e->udp));
}

void lb_udp_offload_check(struct lb_udp_entry *const *entries, uint32_t count)
{
	uint64_t shared = lb_udp_conntrack_find_shared(entries, count);

	for (uint32_t i = 0; i < count; i++) {
		bool is_shared = shared >> i & 1;

		__atomic_store_n(&lb_udp_flow_of(entries[i])->side[LB_LEG_BACKEND].proof,
				 is_shared ? LB_UDP_TRANSLATED : LB_UDP_UNSHARED, __ATOMIC_RELAXED);
		if (!is_shared)
			offload_expect_answers(entries[i]);
		entries[i]->check = LB_UDP_NO_CHECK;
	}
}

void lb_udp_offload_begin(struct lb_udp_entry *e)
{
	struct lb_udp_offload *o = e->udp->offload;
	struct lb_udp_flow *f = lb_udp_flow_of(e);
	struct lb_udp_side *client = &f->side[LB_LEG_CLIENT];

	if (o) {
		uint64_t hash = lb_udp_hash(&client->key, e->udp->opts.table.meta->secret);

		lb_udp_host_refresh(o->host, lb_loop_now_ms(e->udp->loop));
		client->seen |= __sync_bool_compare_and_swap(lb_udp_stray_of(o->shared, hash),
							     lb_udp_tag(hash), 0);
		if (!lb_udp_is_in_range(e) && lb_udp_conntrack_is_helped(o, f))
			client->proof = LB_UDP_HELPED;
	}
	lb_udp_offload_note_path(e, false);
	if (!o || offload_why_not(e))
		return;
	lb_udp_tracked_begin(e);
	if (!lb_udp_conntrack_is_used(o)) {
		f->side[LB_LEG_BACKEND].proof = LB_UDP_UNTRANSLATED;
	} else if (!lb_udp_conntrack_may_share(o)) {
		f->side[LB_LEG_BACKEND].proof = LB_UDP_UNSHARED;
	} else {
		e->check = LB_UDP_CHECK_WANTED;
		return;
	}
	offload_expect_answers(e);
}

/* Takes <count> from the datagrams that wait at a closed gate. Those before the flow are not in. */
static void offload_count_down(__u32 *gate, uint32_t count)
{
	uint32_t was = __atomic_load_n(gate, __ATOMIC_RELAXED);

	while (lb_udp_gate_waiting(was) &&
	       !__atomic_compare_exchange_n(gate, &was, was - MIN(was, count), false,
					    __ATOMIC_RELAXED, __ATOMIC_RELAXED))
		continue;
}

void lb_udp_offload_passed(struct lb_udp_entry *e, unsigned int leg, const struct lb_udp_message *m)
{
	struct lb_udp_offload *o = e->udp->offload;
	struct lb_udp_flow *f = lb_udp_flow_of(e);

	f->side[leg].relayed += m->bytes;
	/* A datagram that passes netfilter sets the time of its entries back. */
	e->renew_ms = 0;
	if (!o || !e->rule)
		return;
	if (leg == LB_LEG_CLIENT && e->is_untracked)
		lb_udp_tracked_readmit(e);
	/*
	 * This also finds NAT that conntrack does not show: in another zone, or without state. But
	 * an answer for an inherited flow may have passed the program before that had the flow.
	 */
	if (leg == LB_LEG_BACKEND && !f->side[leg].seen && m->size <= NEVER_CUT_BYTES &&
	    !lb_udp_has_just_arrived(e)) {
		lb_udp_offload_close_gates(e);
		f->side[leg].proof = LB_UDP_TRANSLATED;
		lb_udp_conntrack_saw_nat(o);
	}
	offload_count_down(&f->side[leg].gate, lb_udp_message_count(m));
	if (e->opening[leg])
		offload_tick_within(o, TICK_MS);
	if (e->opening[leg] || lb_udp_gate_is_open(e, leg) ||
	    o->opening_count == LB_UDP_OPENING_MAX || offload_why_not(e))
		return;
	/* Most flows that await answers have ended by the next tick. */
	o->opens_at_once |= !f->answers && !o->opening_count;
	e->opening[leg] = true;
	o->opening[o->opening_count++] = (struct lb_udp_opening){
		lb_udp_state(f), o->ticks, lb_udp_number(e), leg, offload_epoch(e->udp)};
	if (lb_udp_awaits_only_answer(f) && o->opening_count < SLOW_OPENING_MAX)
		offload_tick_within(o, SLOW_TICK_MS);
	else
		offload_tick_within(o, TICK_MS);
}

void lb_udp_offload_refused(struct lb_udp_entry *e)
{
	e->opening[LB_LEG_CLIENT] = false;
	offload_set_gate(e, LB_LEG_CLIENT, 0);
}

/* The socket that was last asked whether it has datagrams, and its answer. */
struct offload_asked {
	int fd;
	bool is_empty;
};

/* Whether the socket <fd> has no datagram, and its reader has passed on all that it has read. */
static bool offload_is_empty(int fd, const bool *is_being_read)
{
	return !poll(&(struct pollfd){.fd = fd, .events = POLLIN}, 1, 0) &&
	       !(is_being_read && __atomic_load_n(is_being_read, __ATOMIC_SEQ_CST));
}

/* Whether no datagram of <leg> is on its way, not even one that came before the flow. */
static bool offload_is_read(struct lb_udp_entry *e, unsigned int leg, struct offload_asked *last)
{
	const struct lb_udp_port *port = leg == LB_LEG_BACKEND ? e->port : NULL;
	const struct lb_udp_listener *l = NULL;
	const bool *is_being_read = NULL;
	int fd = e->socket ? lb_udp_flow_socket_of(e)->socket.fd : -1;

	if (leg == LB_LEG_CLIENT && !e->socket) {
		const struct lb_addr own = lb_udp_key_own(&lb_udp_flow_of(e)->side[leg].key);

		l = lb_udp_listener_at(e->udp, &own);
		if (lb_udp_is_by_range(l, &own))
			port = lb_udp_ports_find(e->udp->ports, lb_addr_port(&own));
	}
	if (port || l) {
		fd = port ? port->socket.fd : l->socket.fd;
		is_being_read = port ? &port->is_being_read : &l->is_being_read;
	}
	if (fd != last->fd)
		*last = (struct offload_asked){fd, offload_is_empty(fd, is_being_read)};
	if (!last->is_empty)
		return false;
	return leg == LB_LEG_CLIENT ? !lb_udp_lane_is_used(e)
				    : !lb_udp_inboxes_have_answers(e->udp, lb_udp_number(e));
}

/* Returns false if the gate has to wait longer. */
static bool offload_try_gate(struct lb_udp_entry *e, const struct lb_udp_opening *w,
			     struct offload_asked *last)
{
	__u32 *gate = &lb_udp_flow_of(e)->side[w->leg].gate;
	uint32_t was = __atomic_load_n(gate, __ATOMIC_RELAXED);
	uint32_t epoch = offload_epoch(e->udp);

	if (!e->rule || was == epoch || w->epoch != epoch || offload_why_not(e))
		return true;
	if (!lb_udp_conntrack_prove(e, w->leg)) {
		lb_udp_offload_close_gates(e);
		return true;
	}
	if (e->udp->offload->ticks - w->since >= ORDER_TICKS) {
		offload_set_gate(e, w->leg, epoch);
		return true;
	}
	return !lb_udp_gate_waiting(was) && offload_is_read(e, w->leg, last) &&
	       __sync_bool_compare_and_swap(gate, was, epoch);
}

static void offload_try_gates(struct lb_udp_offload *o)
{
	struct offload_asked last = {-1, false};
	uint32_t kept = 0;

	for (const struct lb_udp_opening *w = o->opening; w < o->opening + o->opening_count; w++) {
		struct lb_udp_entry *e = &o->udp->entries[w->entry];

		if (lb_udp_keeper(o->udp, w->entry) != o->udp ||
		    (lb_udp_state(lb_udp_flow_of(e)) ^ w->state) >= LB_UDP_GENERATION)
			continue;
		if (!e->opening[w->leg] || offload_try_gate(e, w, &last))
			e->opening[w->leg] = false;
		else
			o->opening[kept++] = *w;
	}
	o->opening_count = kept;
	o->opens_at_once = false;
	if (kept)
		offload_tick_within(o, TICK_MS);
}

void lb_udp_offload_after_sending(struct lb_udp *u)
{
	if (!u->paused && u->offload && u->offload->opens_at_once)
		offload_try_gates(u->offload);
}

void lb_udp_offload_follow_rule(struct lb_udp_entry *e)
{
	if (lb_rule_why_not(e->rule->config, LB_CARRIER_GRAFT))
		lb_udp_offload_close_gates(e);
}

/* Whether datagrams of <e> may bypass conntrack. Closes the gates if they must not. */
static bool offload_check_bypass(struct lb_udp_entry *e)
{
	bool bypasses = e->carrier != LB_CARRIER_RELAY || e->why == LB_WHY_SHORT;

	if (!e->udp->offload ||
	    (e->carrier == LB_CARRIER_RELAY && !lb_udp_gate_is_open(e, LB_LEG_CLIENT) &&
	     !lb_udp_gate_is_open(e, LB_LEG_BACKEND)))
		return false;
	/* A table that is nearly full may drop the entries, and only sockets make them at once. */
	if (offload_why_not(e) ||
	    (bypasses && lb_loop_now_ms(e->udp->loop) >= e->renew_ms && lb_conntrack_is_crowded()))
		lb_udp_offload_close_gates(e);
	return bypasses;
}

void lb_udp_offload_visit(struct lb_udp_entry *e)
{
	const struct lb_udp_side *backend = &lb_udp_flow_of(e)->side[LB_LEG_BACKEND];
	bool bypasses = offload_check_bypass(e);

	if (e->udp->offload)
		lb_udp_host_refresh(e->udp->offload->host, lb_loop_now_ms(e->udp->loop));
	/* The backend's gate stays open: an answer through our socket would make a new entry. */
	if (e->udp->offload && lb_udp_gate_is_open(e, LB_LEG_CLIENT) &&
	    lb_udp_tracked_is_deleted(e))
		offload_set_gate(e, LB_LEG_CLIENT, 0);
	lb_udp_tracked_visit(e, bypasses,
			     bypasses &&
				     (lb_udp_gate_is_open(e, LB_LEG_CLIENT) || e->is_untracked) &&
				     (backend->seen || backend->proof == LB_UDP_UNTRANSLATED));
}

/*
 * Closes all gates, so that the next datagram of each flow meets the new rules. A paused daemon
 * does so too: the next one may not watch the firewall yet.
 */
static void offload_next_epoch(struct lb_udp_offload *o)
{
	lb_udp_table_next_epoch(&o->udp->opts.table);
}

static void offload_on_stale(struct lb_timer *t)
{
	offload_next_epoch(lb_container_of(t, struct lb_udp_offload, stale));
}

static bool offload_has_waiting(const struct lb_udp *u)
{
	lb_list_for_each (node, &u->common->listeners) {
		const struct lb_udp_listener *l =
			lb_container_of(node, struct lb_udp_listener, node);

		if (!offload_is_empty(l->socket.fd, &l->is_being_read))
			return true;
	}
	return lb_udp_lanes_are_used(u);
}

/* A datagram in a listener or an inbox has passed the old rules, and will open a gate again. */
static void offload_follow_firewall(struct lb_udp_offload *o)
{
	if (offload_has_waiting(o->udp))
		lb_timer_start(o->udp->loop, &o->stale, STALE_MS);
	offload_next_epoch(o);
}

static void offload_on_change(struct lb_host_subscriber *s, unsigned int subjects)
{
	struct lb_udp_offload *o = lb_container_of(s, struct lb_udp_offload, changes);

	if (!(subjects & LB_CHANGE_FIREWALL))
		return;
	__atomic_store_n(&o->udp->common->firewall_ms, lb_loop_now_ms(o->udp->loop),
			 __ATOMIC_RELAXED);
	offload_follow_firewall(o);
}

/* --- the ring --------------------------------------------------------------------------------- */

/* The entries from the ring that one shard keeps. Their cache misses overlap. */
struct offload_answered {
	struct lb_udp *udp;
	uint32_t count;
	uint32_t entries[LB_RECORDS_SLICE];
};

static void offload_end_answered(struct lb_udp *u, uint32_t entry)
{
	struct lb_udp_entry *e = &u->entries[entry];

	/* A visit may have come first, and the entry may have another flow by now. */
	if (lb_udp_keeper(u, entry) == u && e->rule &&
	    lb_udp_stage_of(lb_udp_state(lb_udp_flow_of(e))) == LB_UDP_ANSWERED)
		lb_udp_end(e, LB_REASON_DONE, 0);
}

static void offload_on_message(struct lb_udp *u, struct lb_udp_inbox_message *msg)
{
	offload_end_answered(u, msg->entry);
}

/* If a message cannot be posted, the flow's next visit ends it. */
static void offload_on_answered(void *arg, uint32_t entry)
{
	struct offload_answered *a = arg;
	const struct lb_udp_table *t = &a->udp->opts.table;
	struct lb_udp *keeper = entry < t->meta->entries ? lb_udp_keeper(a->udp, entry) : NULL;

	if (keeper == a->udp) {
		__builtin_prefetch(&t->flows[entry], 1);
		__builtin_prefetch(&t->flows[entry].side[LB_LEG_BACKEND], 1);
		__builtin_prefetch(&t->flows[entry].side[LB_LEG_BACKEND].bytes, 1);
		a->entries[a->count++] = entry;
	} else if (keeper) {
		(void)lb_udp_post(
			a->udp, keeper,
			&(struct lb_udp_inbox_message){.fn = offload_on_message, .entry = entry});
	}
}

static uint32_t offload_read_ring(struct lb_udp_offload *o, struct offload_answered *a)
{
	LB_UDP_LOCKED(&o->udp->common->ring_lock);

	a->udp = o->udp;
	a->count = 0;
	return lb_udp_program_consume(o->program, offload_on_answered, a);
}

static bool offload_consume(struct lb_udp_offload *o)
{
	const struct lb_udp_table *t = &o->udp->opts.table;
	struct offload_answered a;
	uint32_t count = offload_read_ring(o, &a);

	for (uint32_t i = 0; i < a.count; i++)
		lb_udp_table_prefetch(t, LB_LEG_CLIENT,
				      &t->flows[a.entries[i]].side[LB_LEG_CLIENT].key);
	for (uint32_t i = 0; i < a.count; i++)
		offload_end_answered(o->udp, a.entries[i]);
	/* The watch is edge-triggered. This gives it another edge while the ring has records. */
	if (count == LB_RECORDS_SLICE && o->ring.fn)
		(void)lb_watch_modify(o->udp->loop, &o->ring, EPOLLIN | EPOLLET);
	return count;
}

void lb_udp_offload_collect(struct lb_udp *u)
{
	if (!u->offload || u->paused || !offload_consume(u->offload))
		return;
	u->offload->is_busy = true;
	offload_tick_within(u->offload, SLOW_TICK_MS);
}

static void offload_on_ring(struct lb_watch *w, uint32_t events)
{
	struct lb_udp_offload *o = lb_container_of(w, struct lb_udp_offload, ring);

	lb_udp_offload_collect(o->udp);
	offload_tick_within(o, SLOW_TICK_MS);
}

static void offload_on_tick(struct lb_timer *t)
{
	struct lb_udp_offload *o = lb_container_of(t, struct lb_udp_offload, tick);

	if (o->udp->paused)
		return;
	o->ticks++;
	/* The program writes its record before it looks, so one of us sees the other. */
	if (!o->is_busy)
		__atomic_store_n(&o->shared->polls, 0, __ATOMIC_SEQ_CST);
	if (o->is_busy || o->opening_count)
		offload_tick_within(o, SLOW_TICK_MS);
	o->is_busy = false;
	lb_udp_offload_collect(o->udp);
	o->opens_at_once = true;
	lb_udp_flush(o->udp);
}

/* --- start and end ---------------------------------------------------------------------------- */

int lb_udp_offload_new(struct lb_udp *u)
{
	struct lb_udp_offload *o;

	if (!u->opts.program)
		return 0;
	o = u->offload = calloc(1, sizeof(*o));
	if (!o)
		return -ENOMEM;
	o->udp = u;
	o->program = u->opts.program;
	o->shared = lb_udp_program_shared(o->program);
	o->changes.fn = offload_on_change;
	lb_timer_init(&o->tick, offload_on_tick);
	lb_timer_init(&o->stale, offload_on_stale);
	if (u == u->home)
		return lb_udp_host_new(&o->host, o->program);
	o->host = u->home->offload->host;
	return 0;
}

int lb_udp_follow_host(struct lb_udp *u)
{
	if (u)
		lb_udp_tracked_open_settings(u);
	return u && u->offload ? lb_udp_host_follow(u->offload->host) : 0;
}

static int offload_enter_loop(struct lb_udp_offload *o)
{
	struct lb_loop *loop = o->udp->loop;
	int err = 0;

	if (!o->changes.loop)
		err = lb_host_subscribe(lb_udp_program_host(o->program), loop, &o->changes);
	/* With EPOLLET a ring that is not read, as in a pause, wakes nobody. */
	if (!err && !o->ring.fn)
		err = lb_watch_add(loop, &o->ring, lb_udp_program_ring_fd(o->program),
				   EPOLLIN | EPOLLET, offload_on_ring);
	return err;
}

void lb_udp_offload_start(struct lb_udp *u)
{
	struct lb_udp_offload *o = u->offload;
	int err = o ? offload_enter_loop(o) : 0;

	if (!o)
		return;
	if (!(u->opts.table.meta->epoch & LB_UDP_GATE_EPOCH))
		offload_next_epoch(o);
	else if (o->was_unwatched)
		offload_follow_firewall(o);
	o->was_unwatched = false;
	if (!err)
		err = lb_udp_program_start(o->program);
	/* No tick has run during the pause. */
	lb_udp_for_each_shard (s, u)
		if (s == u || s->offload->opening_count)
			offload_tick_within(s->offload, TICK_MS);
	if (!err)
		return;
	lb_warn("udp: graft is not in service (load): %s", strerror(-err));
	offload_next_epoch(o);
	lb_udp_for_each_shard (s, u) {
		lb_udp_offload_free(s);
		__atomic_store_n(&s->opts.why, LB_WHY_LOAD, __ATOMIC_RELAXED);
	}
}

void lb_udp_offload_stop(struct lb_udp *u)
{
	struct lb_udp_offload *o = u->offload;

	if (!o)
		return;
	lb_host_unsubscribe(lb_udp_program_host(o->program), &o->changes);
	if (o->ring.fn)
		lb_watch_remove(u->loop, &o->ring);
	lb_timer_stop(u->loop, &o->tick);
	lb_timer_stop(u->loop, &o->stale);
}

void lb_udp_offload_free(struct lb_udp *u)
{
	if (!u->offload)
		return;
	lb_udp_offload_stop(u);
	if (u == u->home)
		lb_udp_host_free(&u->offload->host);
	free(LB_TAKE_PTR(u->offload));
}
