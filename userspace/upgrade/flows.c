/* SPDX-License-Identifier: MIT */
/*
 * See flows.h. A flow is frozen only while it is sent. A flow must never go on in this daemon if it
 * may go on in the other one. So if the other daemon is silent, flows without an answer are
 * forgotten here, because that daemon may still take them. If the other daemon has ended, it has
 * not taken the flow, which goes on here.
 */
#include "upgrade/flows.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "base/list.h"
#include "base/log.h"
#include "service/internal.h"
#include "tcp/session/handover.h"
#include "tcp/session/session.h"
#include "upgrade/wire.h"
#include "worker.h"

/* Number of flows that are frozen at a time. */
#define BATCH 16u
/* How many rules are remembered whose flows the other daemon does not take. */
#define REFUSED_MAX 64u
/* Sweeps that a flow may need to become movable, as when it leaves sockmap. */
#define SWEEPS 4u

struct lb_takeover_flows {
	struct lb_service *s;
	int fd;
	uint64_t refused[REFUSED_MAX]; /* ids of rules and SNI routes whose flows are not taken */
	size_t refused_count;
	size_t taken;     /* flows that the other daemon has taken */
	uint32_t in_vain; /* sweeps since the last one that moved a flow, up to SWEEPS */
	bool over;        /* the other daemon has ended, or does not answer */
	struct lb_handover_sweep sweeps[]; /* one for each worker */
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

/* A sweep through the flows of one worker. */
struct look {
	struct lb_takeover_flows *f;
	struct lb_list batch;
	bool done;
};

static void takeover_flows_freeze_some(struct lb_worker *w, uint32_t index, void *arg)
{
	struct look *l = arg;

	lb_handover_sweep_next(lb_worker_env(w), &l->f->sweeps[index], &l->batch, BATCH, &l->done);
	/* This is set before the worker can list its flows again. */
	if (!lb_list_empty(&l->batch))
		__atomic_store_n(&l->f->s->transit_ms, UINT64_MAX, __ATOMIC_RELEASE);
}

static void takeover_flows_begin_sweep(struct lb_worker *w, uint32_t index, void *arg)
{
	struct lb_takeover_flows *f = arg;

	f->sweeps[index] = (struct lb_handover_sweep){.wants = takeover_flows_wants, .arg = f};
	lb_handover_sweep_begin(lb_worker_env(w), &f->sweeps[index]);
}

static void takeover_flows_end_sweep(struct lb_worker *w, uint32_t index, void *arg)
{
	struct lb_takeover_flows *f = arg;

	lb_handover_sweep_end(&f->sweeps[index]);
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
	struct back b = {f, h};

	lb_list_remove(&h->node);
	lb_workers_do(&f->s->workers[worker], 1, takeover_flows_resume_here, &b);
}

static void takeover_flows_forget(struct lb_handover *h)
{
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
			takeover_flows_forget(takeover_flows_first_of(sent));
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

		if (f->over || takeover_flows_send_flow(f, h)) {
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
	struct look l = {.f = f};

	lb_workers_do(w, 1, takeover_flows_begin_sweep, f);
	do {
		lb_list_init(&l.batch);
		lb_workers_do(w, 1, takeover_flows_freeze_some, &l);
		takeover_flows_send_batch(f, worker, &l.batch);
	} while (!l.done && !f->over && lb_clock_ms() < until_ms);
	lb_workers_do(w, 1, takeover_flows_end_sweep, f);
}

bool lb_takeover_flows_step(struct lb_takeover_flows *f, unsigned int ms)
{
	uint64_t until = lb_clock_ms() + ms;
	size_t before = f->taken;

	for (uint32_t i = 0; i < f->s->workers_count && !f->over; i++)
		takeover_flows_move_from(f, i, until);
	f->in_vain = f->taken > before ? 0 : f->in_vain + (f->in_vain < SWEEPS);
	return f->in_vain < SWEEPS && lb_service_flows(f->s);
}

int lb_takeover_flows_new(struct lb_takeover_flows **ret, struct lb_service *s, int fd)
{
	struct lb_takeover_flows *f =
		calloc(1, sizeof(*f) + s->workers_count * sizeof(f->sweeps[0]));

	if (!f)
		return -ENOMEM;
	f->s = s;
	f->fd = fd;
	*ret = f;
	return 0;
}

void lb_takeover_flows_free(struct lb_takeover_flows **pf)
{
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

	if (!lb_fd_budget_arrive(&s->limits.fds) || takeover_flows_decode(m, &g.h))
		return false;
	g.rule = lb_handover_rule(s->rules, s->rules_count, g.h);
	if (g.rule && !lb_service_is_gone(s, g.rule->index))
		lb_workers_do(&s->workers[s->next_worker++ % s->workers_count], 1,
			      takeover_flows_resume, &g);
	if (g.err)
		lb_handover_forget(&g.h);
	return !g.err;
}
