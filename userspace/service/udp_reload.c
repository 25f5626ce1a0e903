/* SPDX-License-Identifier: MIT */
/* See udp_reload.h. The worker does the work in slices, and forwards datagrams in between. */
#include "service/udp_reload.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "host/bound.h"
#include "service/parts/udp.h"
#include "udp/udp.h"

/* Addresses for which the worker opens listeners in one event-loop iteration. */
#define OPEN_SLICE 64u

struct step {
	struct lb_udp_change *change;
	struct lb_udp *udp;
	struct lb_bound *bound;
	bool shares;
	uint32_t at; /* the next address */
	bool more;
	int err;
};

static void reload_in_worker(const struct lb_service *s, void (*fn)(void *arg), struct step *step)
{
	struct lb_flow_env *env = s->envs[lb_service_udp_worker(s)];

	step->udp = env->udp;
	do
		lb_loop_call(env->carrier.loop, fn, step);
	while (step->more);
}

static void reload_open(void *arg)
{
	struct step *step = arg;
	const struct lb_udp_change *c = step->change;

	if (!step->at)
		lb_udp_visit_listeners(step->udp, lb_bound_add, step->bound);
	for (uint32_t i = 0; i < OPEN_SLICE && step->at < c->is.count && !step->err; i++) {
		const struct lb_address *a = &c->is.all[step->at];

		if (!lb_udp_listens_at(step->udp, a->addr))
			step->err =
				lb_udp_listener_open(&c->listeners[step->at], step->udp,
						     step->bound, a->rule, a->addr, step->shares);
		step->at += !step->err;
	}
	step->more = step->at < c->is.count && !step->err;
}

/* A rule that the reload adds has no configuration yet. */
static const char *reload_name_at(const struct lb_config *config, const struct lb_addr *addr)
{
	for (size_t i = 0; i < config->rules_count; i++)
		for (size_t j = 0; j < config->rules[i].addresses_count; j++)
			if (&config->rules[i].addresses[j] == addr)
				return config->rules[i].name;
	return "-";
}

int lb_udp_change_prepare(struct lb_udp_change *c, struct lb_service *s,
			  const struct lb_config *fresh)
{
	LB_AUTO(lb_bound_free) struct lb_bound bound = {.protocol = IPPROTO_UDP};
	struct step step = {.change = c, .bound = &bound, .shares = s->shares};
	char text[LB_ADDR_STR_MAX];
	const struct lb_addr *addr;
	int err;

	if (!c->is.count)
		return 0;
	lb_addresses_sort(&c->is);
	c->listeners = calloc(c->is.count, sizeof(struct lb_udp_listener *));
	if (!c->listeners)
		return -ENOMEM;
	err = lb_service_add_udp(s, fresh);
	if (err)
		return err;
	reload_in_worker(s, reload_open, &step);
	if (!step.err)
		return 0;
	addr = c->is.all[step.at].addr;
	lb_err("reload: rule %s: cannot listen on %s: %s", reload_name_at(fresh, addr),
	       lb_addr_format(addr, text), lb_bound_explain(step.err));
	return step.err;
}

static const struct lb_rule *reload_find_owner(const struct lb_addr *addr, void *arg)
{
	return lb_addresses_find(arg, addr);
}

static void reload_move(void *arg)
{
	struct step *step = arg;
	struct lb_udp_change *c = step->change;

	lb_udp_hand_listeners(step->udp, reload_find_owner, &c->is);
	for (size_t i = 0; i < c->is.count; i++) {
		int err = c->listeners[i] ? lb_udp_listen(step->udp, &c->listeners[i]) : 0;

		if (err)
			lb_err("rule %s: cannot listen: %s", c->is.all[i].rule->config->name,
			       strerror(-err));
	}
}

void lb_udp_change_commit(struct lb_udp_change *c, struct lb_service *s)
{
	struct step step = {.change = c};

	if (!lb_service_udp(s))
		return;
	lb_service_observe_udp(s, true);
	reload_in_worker(s, reload_move, &step);
}

void lb_udp_change_fini(struct lb_udp_change *c)
{
	for (size_t i = 0; c->listeners && i < c->is.count; i++)
		lb_udp_listener_free(&c->listeners[i]);
	free(c->listeners);
	lb_addresses_free(&c->is);
}
