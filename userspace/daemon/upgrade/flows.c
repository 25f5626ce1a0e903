/* SPDX-License-Identifier: MIT */
/*
 * See flows.h. A flow is frozen only while it is sent. A flow must never go on in this daemon if it
 * may go on in the other one. So if the other daemon is silent, flows without an answer are
 * forgotten here, because that daemon may still take them. If the other daemon has ended, it has
 * not taken the flow, which goes on here.
 */
#include "daemon/upgrade/flows.h"

#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

#include "base/array.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/list.h"
#include "base/log.h"
#include "daemon/upgrade/waiters.h"
#include "daemon/upgrade/wire.h"
#include "service/acl_cut.h"
#include "service/internal.h"
#include "tcp/session/handover.h"
#include "tcp/session/session.h"
#include "worker.h"

/* Number of flows that are frozen at a time. */
#define BATCH 16u
/* How many rules are remembered whose flows the other daemon does not take. */
#define REFUSED_MAX 64u
/* Sweeps that a flow may need to become movable, as when it leaves sockmap. */
#define SWEEPS 4u
/*
 * For so long after the last flow has moved, waiters stay for the sake of sessions that may still
 * follow it. A stalled one must not keep them from the other daemon's slots for ever.
 */
#define PATIENCE_MS 2000u
/*
 * A sweep visits every session, and those with TLS may stay for days. So when no flow has moved for
 * QUIET_MS, there is only one in RARELY_MS.
 */
#define QUIET_MS  30000u
#define RARELY_MS 1000u

struct lb_takeover_flows {
	struct lb_service *s;
	int fd;
	uint64_t refused[REFUSED_MAX]; /* ids of rules and SNI routes whose flows are not taken */
	size_t refused_count;
	size_t taken;      /* flows that the other daemon has taken */
	uint32_t in_vain;  /* sweeps since the last one that moved a flow, up to SWEEPS */
	bool over;         /* the other daemon has ended, or does not answer */
	uint64_t moved_ms; /* when the last flow was taken, or the takeover happened */
	uint64_t swept_ms;
	struct lb_takeover_waiters *waiters; /* NULL: none is left, or none can move */
	struct lb_handover_sweep sweeps[];   /* one for each worker */
};

/* --- out -------------------------------------------------------------------------------------- */

static bool takeover_flows_is_refused(const struct lb_takeover_flows *f, uint64_t rule_id)
{
	for (size_t i = 0; i < f->refused_count; i++)
		if (f->refused[i] == rule_id)
			return true;
	return f->refused_count == REFUSED_MAX;
}

static bool takeover_flows_wants(void *arg, const struct lb_session *s)
{
	return !takeover_flows_is_refused(arg, s->served_by->id);
}

static bool takeover_flows_wants_carried(void *arg, const struct lb_session *s)
{
	return s->carrying && takeover_flows_wants(arg, s);
}

/* A sweep through the flows of one worker. */
struct look {
	struct lb_takeover_flows *f;
	uint32_t worker;
	bool (*wants)(void *arg, const struct lb_session *s);
	void *arg;
	struct lb_list batch;
	bool done;
};

static void takeover_flows_freeze_some(struct lb_worker *w, uint32_t index, void *arg)
{
	struct look *l = arg;

	lb_handover_sweep_next(lb_worker_env(w), &l->f->sweeps[l->worker], &l->batch, BATCH,
			       &l->done);
	/* This is set before the worker can list its flows again. */
	if (!lb_list_empty(&l->batch))
		__atomic_store_n(&l->f->s->transit_ms, UINT64_MAX, __ATOMIC_RELEASE);
}

static void takeover_flows_begin_sweep(struct lb_worker *w, uint32_t index, void *arg)
{
	struct look *l = arg;
	struct lb_handover_sweep *sweep = &l->f->sweeps[l->worker];

	*sweep = (struct lb_handover_sweep){
		.wants = l->wants, .arg = l->arg, .keeps_slots = l->f->waiters};
	lb_handover_sweep_begin(lb_worker_env(w), sweep);
}

static void takeover_flows_end_sweep(struct lb_worker *w, uint32_t index, void *arg)
{
	struct look *l = arg;

	lb_handover_sweep_end(&l->f->sweeps[l->worker]);
}

static int takeover_flows_send_flow(const struct lb_takeover_flows *f, const struct lb_handover *h)
{
	size_t size = lb_handover_size(h);
	LB_AUTO_FREE uint8_t *record = malloc(size);
	LB_AUTO_CLOSE int memory = -1;
	int fds[3] = {h->leg[0].fd, h->leg[1].fd, -1};

	if (!record)
		return -ENOMEM;
	lb_handover_encode(h, record);
	if (size <= LB_TAKEOVER_BODY_MAX)
		return lb_takeover_send(f->fd, LB_TAKEOVER_FLOW, record, size, fds, 2);
	/* The record is too large for a message. */
	memory = fds[2] = lb_takeover_seal("l4lb-flow", record, size);
	return memory < 0 ? memory : lb_takeover_send(f->fd, LB_TAKEOVER_FLOW, NULL, 0, fds, 3);
}

static int takeover_flows_send(const struct lb_takeover_flows *f, const struct lb_handover *h)
{
	return h->wait_until_ms ? lb_takeover_waiter_send(f->fd, h)
				: takeover_flows_send_flow(f, h);
}

static struct lb_handover *takeover_flows_first_of(const struct lb_list *batch)
{
	return lb_container_of(batch->next, struct lb_handover, node);
}

struct back {
	struct lb_takeover_flows *f;
	struct lb_handover *h;
};

static void takeover_flows_resume_here(struct lb_worker *w, uint32_t index, void *arg)
{
	struct back *b = arg;
	struct lb_service *s = b->f->s;
	const struct lb_rule *rule = lb_handover_rule(s->rules, s->rules_count, b->h);

	if (!rule || lb_handover_resume(lb_worker_env(w), rule, &b->h))
		lb_handover_reset(&b->h);
	else if (!takeover_flows_is_refused(b->f, rule->id))
		b->f->refused[b->f->refused_count++] = rule->id;
}

/* Lets a flow go on here. Other flows of its rule are not offered any more. */
static void takeover_flows_take_back(struct lb_takeover_flows *f, uint32_t worker,
				     struct lb_handover *h)
{
	struct lb_flow_slots slots = h->slots;
	struct back b = {f, h};

	lb_list_remove(&h->node);
	lb_workers_do(&f->s->workers[worker], 1, takeover_flows_resume_here, &b);
	lb_slots_release(&slots, NULL);
}

static void takeover_flows_forget(struct lb_takeover_flows *f, struct lb_handover *h)
{
	if (h->slots.rule)
		lb_takeover_waiters_keep(f->waiters, &h->slots);
	f->moved_ms = lb_clock_ms();
	lb_list_remove(&h->node);
	lb_handover_forget(&h);
}

/* Reads one answer. Returns 1 when the flow was taken, 0 when it was not, or -errno. */
static int takeover_flows_answer(const struct lb_takeover_flows *f)
{
	struct lb_takeover_message m;
	struct lb_takeover_took took;
	int err = lb_takeover_recv(f->fd, &m);

	if (err)
		return err;
	if (m.kind != LB_TAKEOVER_TOOK) {
		lb_takeover_message_fini(&m);
		return -EPROTO;
	}
	memcpy(&took, m.body, sizeof(took));
	return took.taken != 0;
}

/*
 * Reads an answer for each flow in <sent>. The answers come in the order in which the flows were
 * sent.
 */
static void takeover_flows_settle(struct lb_takeover_flows *f, uint32_t worker,
				  struct lb_list *sent)
{
	int taken = 1;

	while (!lb_list_empty(sent)) {
		if (!f->over)
			taken = takeover_flows_answer(f);
		f->over = f->over || taken < 0;
		f->taken += taken == 1;
		if (taken == 1 || taken == -ETIMEDOUT)
			takeover_flows_forget(f, takeover_flows_first_of(sent));
		else
			takeover_flows_take_back(f, worker, takeover_flows_first_of(sent));
	}
	if (f->over)
		lb_warn("takeover: no more flows go to the new daemon: %s", strerror(-taken));
}

static void takeover_flows_send_batch(struct lb_takeover_flows *f, uint32_t worker,
				      struct lb_list *batch)
{
	struct lb_list sent;

	if (lb_list_empty(batch))
		return;
	lb_list_init(&sent);
	while (!lb_list_empty(batch)) {
		struct lb_handover *h = takeover_flows_first_of(batch);

		if (f->over || takeover_flows_send(f, h)) {
			takeover_flows_take_back(f, worker, h);
			continue;
		}
		lb_list_remove(&h->node);
		lb_list_append(&sent, &h->node);
	}
	if (!lb_list_empty(&sent))
		takeover_flows_settle(f, worker, &sent);
	__atomic_store_n(&f->s->transit_ms, lb_clock_ms(), __ATOMIC_RELEASE);
}

static void takeover_flows_move_from(struct lb_takeover_flows *f, uint32_t worker,
				     uint64_t until_ms)
{
	struct lb_worker **w = &f->s->workers[worker];
	struct look l = {.f = f, .worker = worker, .wants = takeover_flows_wants_carried, .arg = f};

	lb_workers_do(w, 1, takeover_flows_begin_sweep, &l);
	do {
		lb_list_init(&l.batch);
		lb_workers_do(w, 1, takeover_flows_freeze_some, &l);
		takeover_flows_send_batch(f, worker, &l.batch);
	} while (!l.done && !f->over && lb_clock_ms() < until_ms);
	lb_workers_do(w, 1, takeover_flows_end_sweep, &l);
}

/* --- out: clients that wait in a queue -------------------------------------------------------- */

/* One attempt to move waiters. */
struct round {
	struct lb_takeover_flows *f;
	bool is_patient;          /* PATIENCE_MS has not passed */
	bool has_opening;         /* some session is not connected yet */
	bool has_waiters;         /* some session waits that could move */
	bool has_late;            /* some session has a slot, and may still move */
	struct lb_handover **all; /* the waiters that are frozen */
	size_t count;
};

static bool takeover_flows_is_waiter(struct lb_takeover_flows *f, const struct lb_session *s)
{
	return !f->over && lb_handover_is_waiter(s) && takeover_flows_wants(f, s) &&
	       !takeover_flows_is_refused(f, s->rule->id);
}

static bool takeover_flows_survey(void *arg, const struct lb_session *s)
{
	struct round *r = arg;
	bool waits = takeover_flows_is_waiter(r->f, s);
	bool stays = !waits && (lb_handover_never_moves(s) || !takeover_flows_wants(r->f, s));
	bool late = !waits && !stays && r->is_patient && (s->backend || s->has_rule_slot);

	r->has_opening |= !s->carrying;
	r->has_waiters |= waits;
	r->has_late |= late;
	lb_takeover_waiters_note(r->f->waiters, s, stays || late, waits);
	return false;
}

static bool takeover_flows_wants_waiter(void *arg, const struct lb_session *s)
{
	const struct round *r = arg;

	return takeover_flows_is_waiter(r->f, s) && lb_takeover_waiters_may_move(r->f->waiters, s);
}

/* Shows the sessions of all workers to <wants>, and adds those that it wants to r->all. */
static void takeover_flows_collect(struct round *r,
				   bool (*wants)(void *arg, const struct lb_session *s))
{
	for (uint32_t i = 0; i < r->f->s->workers_count; i++) {
		struct look l = {.f = r->f, .worker = i, .wants = wants, .arg = r};
		struct lb_worker **w = &r->f->s->workers[i];

		lb_list_init(&l.batch);
		lb_workers_do(w, 1, takeover_flows_begin_sweep, &l);
		while (!l.done)
			lb_workers_do(w, 1, takeover_flows_freeze_some, &l);
		lb_workers_do(w, 1, takeover_flows_end_sweep, &l);
		while (!lb_list_empty(&l.batch)) {
			struct lb_handover *h = takeover_flows_first_of(&l.batch);

			lb_list_remove(&h->node);
			if (LB_ARRAY_APPEND(r->all, r->count, h))
				takeover_flows_take_back(r->f, i, h);
		}
	}
}

/* Waiters with a slot of their rule come first, so that the others find the limit full. */
static int takeover_flows_by_age(const void *pa, const void *pb)
{
	const struct lb_handover *a = *(struct lb_handover *const *)pa;
	const struct lb_handover *b = *(struct lb_handover *const *)pb;

	if (a->has_slot != b->has_slot)
		return b->has_slot - a->has_slot;
	return (a->accept_ns > b->accept_ns) - (a->accept_ns < b->accept_ns);
}

static void takeover_flows_send_waiters(struct round *r)
{
	if (r->count)
		qsort(r->all, r->count, sizeof(struct lb_handover *), takeover_flows_by_age);
	for (size_t i = 0; i < r->count; i += BATCH) {
		struct lb_list batch;

		lb_list_init(&batch);
		for (size_t k = i; k < r->count && k < i + BATCH; k++)
			lb_list_append(&batch, &r->all[k]->node);
		takeover_flows_send_batch(r->f, (uint32_t)(i / BATCH % r->f->s->workers_count),
					  &batch);
	}
	free(r->all);
}

/* Returns true if more waiters may move soon. */
static bool takeover_flows_move_waiters(struct lb_takeover_flows *f)
{
	struct round r = {.f = f, .is_patient = lb_clock_ms() < f->moved_ms + PATIENCE_MS};

	lb_takeover_waiters_begin(f->waiters);
	/* If the other daemon ends so early, it has failed, and its flows need no slots. */
	if (!r.is_patient || poll(&(struct pollfd){.fd = f->fd, .events = POLLRDHUP}, 1, 0) <= 0)
		takeover_flows_collect(&r, takeover_flows_survey);
	lb_takeover_waiters_end(f->waiters);
	if (r.has_waiters)
		takeover_flows_collect(&r, takeover_flows_wants_waiter);
	takeover_flows_send_waiters(&r);
	/* The waiters of the previous daemon come after its flows. */
	if (r.is_patient && lb_service_predecessor(f->s).pid)
		return r.has_waiters && r.has_late;
	lb_takeover_waiters_release(f->waiters);
	if (!r.has_opening)
		lb_takeover_waiters_free(&f->waiters);
	return r.has_waiters && r.has_late;
}

/* --- out: all flows --------------------------------------------------------------------------- */

bool lb_takeover_flows_step(struct lb_takeover_flows *f, unsigned int ms)
{
	uint64_t now = lb_clock_ms(), until = now + ms;
	size_t before = f->taken;
	bool waiters_follow;

	if (!f->waiters && now > f->moved_ms + QUIET_MS && now < f->swept_ms + RARELY_MS)
		return false;
	f->swept_ms = now;
	for (uint32_t i = 0; i < f->s->workers_count && !f->over; i++)
		takeover_flows_move_from(f, i, until);
	waiters_follow = f->waiters && takeover_flows_move_waiters(f);
	f->in_vain = f->taken > before ? 0 : f->in_vain + (f->in_vain < SWEEPS);
	return (f->in_vain < SWEEPS || waiters_follow) && lb_service_flows(f->s);
}

int lb_takeover_flows_new(struct lb_takeover_flows **ret, struct lb_service *s, int fd,
			  bool waiters)
{
	struct lb_takeover_flows *f =
		calloc(1, sizeof(*f) + s->workers_count * sizeof(f->sweeps[0]));

	if (!f || (waiters && lb_takeover_waiters_new(&f->waiters, s))) {
		free(f);
		return -ENOMEM;
	}
	f->s = s;
	f->moved_ms = lb_clock_ms();
	f->fd = fd;
	*ret = f;
	return 0;
}

void lb_takeover_flows_free(struct lb_takeover_flows **pf)
{
	if (*pf)
		lb_takeover_waiters_free(&(*pf)->waiters);
	free(LB_TAKE_PTR(*pf));
}

/* --- in --------------------------------------------------------------------------------------- */

static int takeover_flows_decode_memory(int fd, struct lb_handover **ret)
{
	size_t size;
	void *record = lb_takeover_map(fd, LB_HANDOVER_BYTES_MAX, &size);
	int err;

	if (!record)
		return -EPROTO;
	err = lb_handover_decode(record, size, ret);
	munmap(record, size);
	return err;
}

static int takeover_flows_decode(struct lb_takeover_message *m, struct lb_handover **ret)
{
	struct lb_handover *h = NULL;
	int err = m->fds_count == 3 ? takeover_flows_decode_memory(m->fds[2], &h)
				    : lb_handover_decode(m->body, m->bytes, &h);

	if (err || !h)
		return err ? err : -EPROTO;
	for (unsigned int i = 0; i < 2; i++)
		h->leg[i].fd = LB_TAKE_FD(m->fds[i]);
	*ret = h;
	return 0;
}

struct guest {
	const struct lb_rule *rule;
	struct lb_handover *h;
	int err;
};

static void takeover_flows_resume(struct lb_worker *w, uint32_t index, void *arg)
{
	struct guest *g = arg;

	g->err = lb_handover_resume(lb_worker_env(w), g->rule, &g->h);
}

bool lb_takeover_flow_take(struct lb_service *s, struct lb_takeover_message *m)
{
	struct guest g = {.err = -ENOENT};

	if (!lb_fd_budget_arrive(&s->limits.fds) ||
	    (m->kind == LB_TAKEOVER_WAITER ? lb_takeover_waiter_read(m, &g.h)
					   : takeover_flows_decode(m, &g.h)))
		return false;
	g.rule = lb_handover_rule(s->rules, s->rules_count, g.h);
	s->took_denied |= g.rule && lb_acl_cut_ends(g.rule, &g.h->client);
	if (g.rule && !lb_service_is_gone(s, g.rule->index))
		lb_workers_do(&s->workers[s->next_worker++ % s->workers_count], 1,
			      takeover_flows_resume, &g);
	if (g.err)
		lb_handover_forget(&g.h);
	return !g.err;
}
