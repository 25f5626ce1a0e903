/* SPDX-License-Identifier: MIT */
/* See udp.h. */
#include "service/parts/udp.h"

#include <poll.h>
#include <string.h>
#include <sys/param.h>

#include "backend/failover/backends.h"
#include "backend/failover/drain.h"
#include "base/log.h"
#include "base/plural.h"
#include "config/shared.h"
#include "rule/paths.h"
#include "service/instance.h"
#include "service/parts/part.h"
#include "udp/adopt.h"
#include "udp/table/store.h"
#include "udp/udp.h"
#include "worker.h"

#define FINISH_STEP_MS 5

bool lb_service_has_udp_rules(const struct lb_config *config)
{
	for (size_t i = 0; i < config->rules_count; i++)
		if (lb_config_is_udp(&config->rules[i]))
			return true;
	return false;
}

/* Only `acceleration` counts: after a rule with a PROXY header, a reload may add one without. */
bool lb_service_udp_asks_for_graft(const struct lb_config *config)
{
	for (size_t i = 0; i < config->rules_count; i++)
		if (lb_config_is_udp(&config->rules[i]) &&
		    lb_rule_paths(&config->rules[i]).asked >= LB_CARRIER_GRAFT)
			return true;
	/* Passing reads the table in the kernel, and any reload may add the first UDP rule. */
	return lb_config_shares_addresses(config);
}

/* Why the table gets no program. A rule of a later reload may ask for one. */
static enum lb_why udp_why_no_program(const struct lb_service *s, const struct lb_config *config)
{
	if (!s->graft_table && s->graft_report.why != LB_WHY_CONFIGURED)
		return s->graft_report.why;
	return s->graft_table && lb_service_udp_asks_for_graft(config) ? LB_WHY_NONE
								       : LB_WHY_NOT_OPENED;
}

static int udp_open(struct lb_service *s, const struct lb_config *config, bool fresh, int handed_fd)
{
	const struct lb_udp_store_opts opts = {
		.entries = lb_service_has_udp_rules(config) ? s->first->udp.max_flows : 0,
		.dir_fd = lb_instance_dir(s->instance),
		.grafts = s->graft_table,
		.why = udp_why_no_program(s, config),
		.fresh = fresh,
		.handed_fd = handed_fd,
		.is_followed = lb_config_shares_addresses(s->first),
	};
	int err = lb_udp_store_open(&s->udp_store, &opts);

	if (err)
		lb_err("udp.max_flows: no table for %u flows: %s", s->first->udp.max_flows,
		       strerror(-err));
	return err;
}

static int udp_part_open(struct lb_service *s, struct lb_opening *o)
{
	/* The daemon that serves ends the flows that we do not want. A dead one cannot. */
	return o->takeover && !lb_service_has_udp_rules(s->config)
		       ? 0
		       : udp_open(s, s->config, false, o->udp_table_fd);
}

static void udp_add_stores(struct lb_service *s, struct lb_udp *udp, uint32_t first_other)
{
	for (uint32_t i = 0; lb_udp_flows(udp, i); i++)
		lb_flow_stores_add(&s->limits.stores, lb_udp_flows(udp, i),
				   lb_udp_flows(udp, i + 1) ? first_other + i
							    : lb_service_udp_worker(s));
}

/* Gives the table, if there is one, to the last workers. */
static int udp_part_workers_ready(struct lb_service *s)
{
	struct lb_flow_env *env = s->envs[lb_service_udp_worker(s)];
	struct lb_udp_opts opts = {
		.account = &env->account,
		.fds = &s->limits.fds,
		.steer = &s->limits.steer,
		.port_min = s->first->udp.port_min,
		.port_max = s->first->udp.port_max,
	};
	struct lb_udp *udp = NULL;
	int err;

	if (!s->udp_store || env->udp)
		return 0;
	opts.others_count = MIN(lb_service_udp_worker(s), LB_UDP_SHARDS_MAX - 1);
	opts.first_other = lb_service_udp_worker(s) - opts.others_count;
	for (uint32_t i = 0; i < opts.others_count; i++)
		opts.others[i] = &s->envs[opts.first_other + i]->account;
	opts.table = s->udp_store->table;
	opts.history_fd = s->udp_store->history_fd;
	opts.program = s->udp_store->program;
	opts.why = s->udp_store->why;
	opts.paused = !s->udp_store->is_claimed;
	err = lb_udp_new(&udp, &opts);
	__atomic_store_n(&env->udp, udp, __ATOMIC_RELEASE);
	if (err)
		lb_err("udp: %s", strerror(-err));
	else
		udp_add_stores(s, udp, opts.first_other);
	return err;
}

static int udp_follow_routes(struct lb_service *s)
{
	int err = lb_udp_follow_host(lb_service_udp(s));

	if (err)
		lb_err("udp: cannot follow the routes: %s", strerror(-err));
	return err;
}

static void udp_adopt_in_worker(struct lb_worker *w, uint32_t index, void *arg)
{
	lb_udp_adopt(lb_worker_env(w)->udp, arg);
}

void lb_service_adopt_udp(struct lb_service *s, bool orderly)
{
	struct lb_udp_adoption a = {.orderly = orderly};

	if (!s->udp_store)
		return;
	lb_udp_store_claim(s->udp_store);
	lb_workers_do(&s->workers[lb_service_udp_worker(s)], 1, udp_adopt_in_worker, &a);
	lb_udp_store_tidy(s->udp_store);
	if (a.adopted)
		lb_drains_resume(lb_backends_drains(s->backends));
	if (a.adopted || a.ended)
		lb_info("udp: adopted %s; %u more had lost their rule, backend or port",
			LB_COUNTED(a.adopted, "flow"), a.ended);
	if (a.damaged)
		lb_warn("udp: the table of an earlier daemon is damaged: %s lost",
			LB_COUNTED(a.damaged, "flow"));
}

struct adding {
	struct lb_service *s;
	int err;
};

static void udp_run_in_worker(void *arg)
{
	struct adding *a = arg;

	a->err = udp_part_workers_ready(a->s);
}

int lb_service_add_udp(struct lb_service *s, const struct lb_config *config)
{
	struct adding a = {.s = s};

	if (!lb_service_has_udp_rules(config))
		return 0;
	if (!s->udp_store) {
		a.err = udp_open(s, config, true, -1);
		if (a.err)
			return a.err;
		lb_udp_store_claim(s->udp_store);
	}
	if (!lb_service_udp(s))
		lb_loop_call(s->envs[lb_service_udp_worker(s)]->carrier.loop, udp_run_in_worker,
			     &a);
	return a.err ? a.err : udp_follow_routes(s);
}

void lb_service_observe_udp(struct lb_service *s, bool on)
{
	struct lb_udp *udp = lb_service_udp(s);

	for (size_t i = 0; udp && i < s->rules_count; i++)
		if (s->rules[i].config && lb_config_is_udp(s->rules[i].config))
			lb_udp_observe(on ? udp : NULL, &s->rules[i]);
}

static int udp_part_start(struct lb_service *s)
{
	lb_service_observe_udp(s, true);
	return udp_follow_routes(s);
}

static void udp_finish_in_worker(struct lb_worker *w, uint32_t index, void *finished)
{
	*(bool *)finished = lb_udp_finish(lb_worker_env(w)->udp);
}

/* Waits for the answers to the last questions of a drain, unless that was cut short. */
static void udp_finish(struct lb_service *s)
{
	bool finished =
		!lb_service_is_draining(s) || !lb_service_udp(s) || lb_service_awaited_flows(s);

	while (!finished) {
		lb_workers_do(&s->workers[lb_service_udp_worker(s)], 1, udp_finish_in_worker,
			      &finished);
		(void)poll(NULL, 0, finished ? 0 : FINISH_STEP_MS);
	}
}

static void udp_part_halt(struct lb_service *s)
{
	udp_finish(s);
	lb_service_observe_udp(s, false);
}

static void udp_part_close(struct lb_service *s)
{
	lb_udp_store_close(&s->udp_store);
}

const struct lb_part lb_part_udp = {
	.open = udp_part_open,
	.workers_ready = udp_part_workers_ready,
	.start = udp_part_start,
	.halt = udp_part_halt,
	.close = udp_part_close,
};
