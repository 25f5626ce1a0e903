/* SPDX-License-Identifier: MIT */
/* See rebalance.h. */
#include "backend/failover/rebalance.h"

#include <string.h>
#include <sys/param.h>
#include <time.h>

#include "backend/balance/select.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "tcp/session/env.h"

/* Tables get one of so many parts of the time. */
#define PARTS 4u
/* After a pause they may use their part of this time in advance. */
#define ADVANCE_NS 100000000ull

static uint64_t rebalance_cpu_ns(void)
{
	struct timespec ts;

	clock_gettime(CLOCK_THREAD_CPUTIME_ID, &ts);
	return (uint64_t)ts.tv_sec * 1000000000ull + (uint64_t)ts.tv_nsec;
}

void lb_rebalance_now(const struct lb_rule *rule)
{
	int err = lb_select_rebalance(rule->select);

	if (err)
		lb_warn("rule %s: could not rebalance the weights: %s", rule->config->name,
			strerror(-err));
}

void lb_rebalance_finish(struct lb_rebalance *request)
{
	if (lb_list_empty(&request->node))
		return;
	lb_list_remove(&request->node);
	lb_rebalance_now(request->rule);
}

/* Serves the first request. */
static void rebalance_serve(struct lb_rebalancer *r)
{
	struct lb_rebalance *first = lb_container_of(r->waiting.next, struct lb_rebalance, node);
	uint64_t now_ns = lb_clock_ns(), cpu_ns = rebalance_cpu_ns();

	lb_rebalance_finish(first);
	/* On a busy host the table takes far longer than its CPU time. Checks need a turn too. */
	r->paid_ns = MAX(r->paid_ns, now_ns) +
		     MAX((rebalance_cpu_ns() - cpu_ns) * PARTS, (lb_clock_ns() - now_ns) * 2);
}

static void rebalance_run(struct lb_timer *t)
{
	struct lb_rebalancer *r = lb_container_of(t, struct lb_rebalancer, timer);

	while (!lb_list_empty(&r->waiting)) {
		uint64_t allowed_ns = lb_clock_ns() + ADVANCE_NS;

		if (r->paid_ns > allowed_ns) {
			lb_timer_start(r->loop, t, (r->paid_ns - allowed_ns) / 1000000 + 1);
			return;
		}
		rebalance_serve(r);
	}
}

void lb_rebalance_ask(struct lb_rebalancer *r, struct lb_rebalance *request)
{
	if (lb_list_empty(&request->node))
		lb_list_append(&r->waiting, &request->node);
	if (lb_select_is_blind(request->rule->select))
		lb_rebalance_finish(request);
	else if (!r->timer.armed)
		rebalance_run(&r->timer);
}

void lb_rebalance_init(struct lb_rebalance *request, const struct lb_rule *rule)
{
	lb_list_init(&request->node);
	request->rule = rule;
}

void lb_rebalancer_init(struct lb_rebalancer *r, struct lb_loop *loop)
{
	*r = (struct lb_rebalancer){.loop = loop};
	lb_list_init(&r->waiting);
	lb_timer_init(&r->timer, rebalance_run);
}

void lb_rebalancer_fini(struct lb_rebalancer *r)
{
	lb_timer_stop(r->loop, &r->timer);
	while (!lb_list_empty(&r->waiting))
		lb_list_remove(r->waiting.next);
}
