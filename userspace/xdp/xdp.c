/* SPDX-License-Identifier: MIT */
/*
 * See xdp.h. The thread `xdp` may wait seconds for a driver. So it must never hold the lock while
 * it follows the interfaces, and the main thread waits for it only to end it.
 */
#include "xdp/xdp.h"

#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "host/host.h"
#include "kernel/graft/table.h"
#include "kernel/xdp/hook.h"
#include "kernel/xdp/program.h"
#include "kernel/xdp/udp.h"
#include "loop/thread.h"
#include "xdp/hops.h"

#define RENEW_MS 1000u
/* The last deadline, before which the next daemon puts its own program into the hook. */
#define FAREWELL_NS 250000000ull

/* What exists while the program is loaded. The parts are the thread's while it runs. */
struct xdp_parts {
	struct lb_xdp *x;
	struct lb_xdp_hook *hook;
	struct lb_host *host;
	struct lb_xdp_program *program;
	struct lb_xdp_ifaces *ifaces;
	struct lb_xdp_hops *hops;
	struct lb_xdp_pairs *pairs;
	struct lb_loop *loop;
	struct lb_host_subscriber changes;
	struct lb_timer renew;
	struct lb_task publish;
	struct lb_host_watch neighbours; /* <hops> must read them in step with its lists */
	struct lb_thread thread;

	/* Under the lock: */
	bool runs;      /* the thread does, and there is a deadline */
	bool try_again; /* the pairs that have failed are yet to be told */
	/* The program's counters, as far as lb_xdp.counts has them. */
	uint64_t sent[LB_XDP_PAIRS_MAX], passed[LB_XDP_PASS_MAX_], fallbacks;
};

struct lb_xdp {
	pthread_mutex_t lock;    /* protects all members, and the deadline */
	struct xdp_parts *parts; /* NULL: nothing is loaded. Only the main thread changes it */
	char why[256];           /* nothing is loaded, against the configuration; else "" */
	bool switched_off;
	struct lb_xdp_view view;
	struct lb_xdp_counts counts;
	struct lb_xdp_counts told; /* the part of <counts> that the previous daemon has counted */
};

/* --- under the lock --------------------------------------------------------------------------- */

static void xdp_set_deadline(struct xdp_parts *p, uint64_t ns)
{
	__atomic_store_n(&lb_xdp_program_shared(p->program)->until_ns,
			 ns && !p->x->switched_off ? lb_clock_ns() + ns : 0, __ATOMIC_RELEASE);
}

/* What a counter has gained since *seen. It begins anew when an interface's number is reused. */
static uint64_t xdp_gain(uint64_t *seen, uint64_t now)
{
	uint64_t gain = now >= *seen ? now - *seen : now;

	*seen = now;
	return gain;
}

static void xdp_collect(struct xdp_parts *p)
{
	const struct lb_xdp_view *v = &p->x->view;
	struct lb_xdp_counts *c = &p->x->counts;

	for (const struct lb_xdp_pair_view *i = v->pairs; i < v->pairs + v->pairs_count; i++)
		lb_xdp_counts_add_packets(
			c, i->in, i->out,
			xdp_gain(&p->sent[lb_xdp_pair(i->in_number, i->out_number)],
				 lb_xdp_program_sent(p->program, i->in_number, i->out_number)));
	for (enum lb_xdp_pass i = 0; i < LB_XDP_PASS_MAX_; i++)
		c->passed[i] += xdp_gain(&p->passed[i], lb_xdp_program_passed(p->program, i));
	c->fallbacks += xdp_gain(&p->fallbacks, lb_xdp_pairs_fallbacks(p->pairs));
}

/* --- the thread ------------------------------------------------------------------------------- */

/* Renews the view. Without memory, the old one stays until the next call. */
static void xdp_publish(struct xdp_parts *p)
{
	const struct lb_xdp_interface *list;
	size_t count = lb_xdp_ifaces_list(p->ifaces, &list);
	struct lb_xdp *x = p->x;
	struct lb_xdp_view view;

	pthread_mutex_lock(&x->lock);
	if (p->try_again)
		lb_xdp_pairs_try_again(p->pairs);
	p->try_again = false;
	if (!lb_xdp_view_build(&view, list, count, p->pairs)) {
		lb_xdp_view_log(&x->view, &view);
		lb_xdp_view_fini(&x->view);
		x->view = view;
	}
	pthread_mutex_unlock(&x->lock);
}

static void xdp_collect_now(struct xdp_parts *p)
{
	pthread_mutex_lock(&p->x->lock);
	xdp_collect(p);
	pthread_mutex_unlock(&p->x->lock);
}

/* Returns whether the interfaces have changed. */
static bool xdp_follow(struct xdp_parts *p, unsigned int subjects)
{
	const struct lb_xdp_interface *list;
	size_t count;

	/* An interface may be about to lose its name or its number. */
	if (subjects & LB_CHANGE_LINKS)
		xdp_collect_now(p);
	if (!lb_xdp_ifaces_follow(p->ifaces, subjects))
		return false;
	count = lb_xdp_ifaces_list(p->ifaces, &list);
	lb_xdp_hops_follow_ifaces(p->hops);
	lb_xdp_pairs_follow_ifaces(p->pairs, list, count);
	xdp_publish(p);
	xdp_collect_now(p);
	return true;
}

static void xdp_on_changes(struct lb_host_subscriber *s, unsigned int subjects)
{
	(void)xdp_follow(lb_container_of(s, struct xdp_parts, changes), subjects);
}

static void xdp_on_renew(struct lb_timer *t)
{
	struct xdp_parts *p = lb_container_of(t, struct xdp_parts, renew);

	if (!xdp_follow(p, 0))
		xdp_publish(p);
	pthread_mutex_lock(&p->x->lock);
	xdp_set_deadline(p, LB_XDP_DEADLINE_NS);
	pthread_mutex_unlock(&p->x->lock);
	lb_timer_start(p->loop, t, RENEW_MS);
}

static void xdp_do_try_again(void *arg)
{
	struct xdp_parts *p = arg;

	lb_xdp_hook_retry(p->hook);
	if (!xdp_follow(p, 0))
		xdp_publish(p);
}

static void xdp_on_publish(struct lb_task *t)
{
	xdp_publish(lb_container_of(t, struct xdp_parts, publish));
}

static void xdp_on_pairs(void *arg)
{
	struct xdp_parts *p = arg;

	lb_loop_defer(p->loop, &p->publish, xdp_on_publish);
}

/* Ends the thread. The program forwards for <ns> more. */
static void xdp_stop(struct xdp_parts *p, uint64_t ns)
{
	if (!p->runs)
		return;
	lb_thread_stop(&p->thread);
	pthread_mutex_lock(&p->x->lock);
	p->runs = false;
	xdp_set_deadline(p, ns);
	pthread_mutex_unlock(&p->x->lock);
}

/* --- load and unload -------------------------------------------------------------------------- */

static void xdp_parts_free(struct xdp_parts **parts)
{
	struct xdp_parts *p = LB_TAKE_PTR(*parts);

	if (!p)
		return;
	lb_host_unsubscribe(p->host, &p->changes);
	lb_gateways_follow_hints(&p->host->gateways, false);
	lb_xdp_pairs_close(&p->pairs);
	lb_xdp_hops_close(&p->hops);
	lb_xdp_ifaces_close(&p->ifaces);
	lb_loop_free(p->loop);
	lb_xdp_program_close(&p->program);
	free(p);
}

static int xdp_parts_open(struct xdp_parts *p, struct lb_graft_table *grafts, char *detail,
			  size_t size)
{
	int err = lb_xdp_program_open(&p->program, grafts, detail, size);

	p->host = lb_graft_table_host(grafts);
	lb_gateways_follow_hints(&p->host->gateways, true);
	p->changes.fn = xdp_on_changes;
	lb_timer_init(&p->renew, xdp_on_renew);
	if (!err)
		err = lb_loop_new(&p->loop);
	p->neighbours.loop = p->loop;
	if (!err)
		err = lb_host_subscribe(p->host, p->loop, &p->changes);
	if (!err)
		err = lb_xdp_ifaces_open(&p->ifaces, p->program, p->hook, grafts);
	if (!err)
		err = lb_xdp_hops_open(&p->hops, p->program, &p->neighbours);
	if (err)
		return err;
	return lb_xdp_pairs_open(&p->pairs, &(struct lb_xdp_pairs_opts){p->program, grafts, p->loop,
									xdp_on_pairs, p});
}

void lb_xdp_load(struct lb_xdp *x, struct lb_graft_table *grafts, struct lb_xdp_hook *hook)
{
	LB_AUTO(xdp_parts_free) struct xdp_parts *p = calloc(1, sizeof(*p));
	char detail[sizeof(x->why)] = "";
	int err = -ENOMEM;

	if (p) {
		p->x = x;
		p->hook = hook;
		err = xdp_parts_open(p, grafts, detail, sizeof(detail));
	}
	if (err) {
		lb_xdp_do_without(x, *detail ? detail : strerror(-err));
		return;
	}
	pthread_mutex_lock(&x->lock);
	x->parts = LB_TAKE_PTR(p);
	x->why[0] = '\0';
	if (x->switched_off)
		lb_warn("xdp: still switched off: all flows take TC until `lbctl xdp on`");
	pthread_mutex_unlock(&x->lock);
	(void)xdp_follow(x->parts, LB_CHANGE_ROUTING | LB_CHANGE_FILTERS);
}

void lb_xdp_do_without(struct lb_xdp *x, const char *why)
{
	pthread_mutex_lock(&x->lock);
	if (strncmp(x->why, why, sizeof(x->why) - 1) != 0)
		lb_warn("xdp is not in service: %s", why);
	snprintf(x->why, sizeof(x->why), "%s", why);
	pthread_mutex_unlock(&x->lock);
}

bool lb_xdp_is_loaded(const struct lb_xdp *x)
{
	return x->parts;
}

void lb_xdp_add_udp(struct lb_xdp *x, const struct lb_udp_program *udp)
{
	char detail[256];

	if (x->parts && lb_xdp_udp_load(x->parts->program, udp, detail, sizeof(detail)))
		lb_warn("xdp: UDP flows take TC: %s", detail);
}

/* The deadline comes first, so that no packet takes TC between two daemons. */
static int xdp_begin(struct xdp_parts *p)
{
	int err;

	lb_timer_start(p->loop, &p->renew, RENEW_MS);
	pthread_mutex_lock(&p->x->lock);
	err = lb_thread_start(&p->thread, p->loop, "xdp");
	p->runs = !err;
	xdp_set_deadline(p, LB_XDP_DEADLINE_NS);
	pthread_mutex_unlock(&p->x->lock);
	if (err)
		return err;
	return lb_xdp_hook_set(p->hook, LB_XDP_FORWARDING, lb_xdp_program_fd(p->program));
}

void lb_xdp_start(struct lb_xdp *x)
{
	char why[sizeof(x->why)];
	int err;

	if (!x->parts || x->parts->runs)
		return;
	xdp_publish(x->parts);
	err = xdp_begin(x->parts);
	if (!err)
		return;
	lb_xdp_unload(x);
	snprintf(why, sizeof(why), "xdp_graft cannot be started: %s", strerror(-err));
	lb_xdp_do_without(x, why);
}

void lb_xdp_unload(struct lb_xdp *x)
{
	LB_AUTO(xdp_parts_free) struct xdp_parts *p = x ? x->parts : NULL;

	if (!x)
		return;
	if (p) {
		xdp_stop(p, 0);
		(void)lb_xdp_hook_set(p->hook, LB_XDP_FORWARDING, -1);
	}
	pthread_mutex_lock(&x->lock);
	if (p)
		xdp_collect(p);
	x->parts = NULL;
	x->why[0] = '\0';
	lb_xdp_view_fini(&x->view);
	pthread_mutex_unlock(&x->lock);
}

int lb_xdp_new(struct lb_xdp **ret)
{
	struct lb_xdp *x = calloc(1, sizeof(*x));

	if (!x)
		return -ENOMEM;
	pthread_mutex_init(&x->lock, NULL);
	*ret = x;
	return 0;
}

void lb_xdp_free(struct lb_xdp **px)
{
	struct lb_xdp *x = LB_TAKE_PTR(*px);

	if (!x)
		return;
	lb_xdp_unload(x);
	pthread_mutex_destroy(&x->lock);
	free(x);
}

/* --- takeovers -------------------------------------------------------------------------------- */

void lb_xdp_adopt_pair(struct lb_xdp *x, const char *in, const char *out)
{
	const struct lb_xdp_pair_view *pair;

	if (!x->parts || x->parts->runs)
		return;
	pair = lb_xdp_view_find_pair(&x->view, in, out);
	if (pair && pair->state == LB_XDP_PAIR_UNTRIED)
		lb_xdp_pairs_adopt(x->parts->pairs, pair->in_number, pair->out_number);
}

void lb_xdp_adopt_counts(struct lb_xdp *x, const struct lb_xdp_counts *told)
{
	pthread_mutex_lock(&x->lock);
	lb_xdp_counts_add_growth(&x->counts, &x->told, told);
	x->told = *told;
	pthread_mutex_unlock(&x->lock);
}

void lb_xdp_hand_over(struct lb_xdp *x)
{
	if (x->parts)
		xdp_stop(x->parts, FAREWELL_NS);
}

/* --- any thread ------------------------------------------------------------------------------- */

/* The view changes at once, so that no later report shows a failure from before. */
static void xdp_ask_for_trials(struct xdp_parts *p)
{
	const struct lb_xdp_view *v = &p->x->view;

	for (struct lb_xdp_pair_view *i = v->pairs; i < v->pairs + v->pairs_count; i++) {
		if (i->state != LB_XDP_PAIR_FAILED)
			continue;
		i->state = i->logged = LB_XDP_PAIR_UNTRIED;
		snprintf(i->why, sizeof(i->why), "it gets a new trial");
	}
	p->try_again = true;
	/* If no message can be posted, the next renewal tells the pairs. */
	(void)lb_loop_post(p->loop, xdp_do_try_again, p);
}

void lb_xdp_switch(struct lb_xdp *x, bool on)
{
	pthread_mutex_lock(&x->lock);
	if (x->switched_off == on)
		lb_info("xdp: %s", on ? "switched on: flows may take XDP again"
				      : "switched off: all flows take TC until `lbctl xdp on`");
	x->switched_off = !on;
	if (x->parts && x->parts->runs) {
		xdp_set_deadline(x->parts, LB_XDP_DEADLINE_NS);
		if (on)
			xdp_ask_for_trials(x->parts);
	}
	pthread_mutex_unlock(&x->lock);
}

static const char *xdp_why_not(const struct lb_xdp *x)
{
	if (!x->parts)
		return x->why[0] ? x->why : "graft.hook is tc";
	return x->switched_off ? "`lbctl xdp off` is in force" : "";
}

int lb_xdp_report(struct lb_xdp *x, struct lb_xdp_report **ret)
{
	LB_AUTO(lb_xdp_report_free) struct lb_xdp_report *r = calloc(1, sizeof(*r));
	int err;

	if (!r)
		return -ENOMEM;
	pthread_mutex_lock(&x->lock);
	if (x->parts)
		xdp_collect(x->parts);
	r->configured = x->parts || x->why[0];
	r->switched_off = x->switched_off;
	snprintf(r->why, sizeof(r->why), "%s", xdp_why_not(x));
	r->counts = x->counts;
	err = lb_xdp_view_copy(&r->view, &x->view);
	pthread_mutex_unlock(&x->lock);
	if (!err)
		*ret = LB_TAKE_PTR(r);
	return err;
}

void lb_xdp_report_free(struct lb_xdp_report **report)
{
	struct lb_xdp_report *r = LB_TAKE_PTR(*report);

	if (r)
		lb_xdp_view_fini(&r->view);
	free(r);
}
