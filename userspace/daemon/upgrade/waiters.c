/* SPDX-License-Identifier: MIT */
/* See waiters.h. */
#include "daemon/upgrade/waiters.h"

#include <string.h>
#include <sys/param.h>

#include "base/array.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "daemon/upgrade/wire.h"
#include "rule/limits/rule_limit.h"
#include "service/internal.h"
#include "tcp/session/handover.h"
#include "tcp/session/session.h"

/* Every waiter is overdue so long after the takeover. */
#define OVERDUE_MS 15000u

/* What a survey has found for a rule or a route. */
enum {
	HAS_BACKEND = 1, /* a session has one of its backends */
	HAS_SLOT = 2,    /* a session has a slot in the rule's limit */
	WAITS = 4,       /* a session of the rule is in a queue */
	STARVES = 8,     /* such a session is overdue, and cannot move */
	ADVANCED = 16,   /* such a session has left its queue during the survey */
};

/* A shared limit in which the survey has found something. */
struct shared {
	const char *name;
	uint8_t found;
};

/* What the survey has found for one rule or route. */
struct finding {
	uint8_t found;
	uint32_t for_slot, for_backend; /* the sessions that wait in its two queues */
};

struct lb_takeover_waiters {
	const struct lb_service *s;
	struct lb_flow_slots *kept;
	size_t kept_count;
	struct shared *shared;
	size_t shared_count;
	uint64_t now_ms;        /* when the survey began */
	struct finding rules[]; /* by the index of the rule */
};

/* --- the survey ------------------------------------------------------------------------------- */

static struct shared *waiters_find_shared(const struct lb_takeover_waiters *w, const char *name)
{
	for (size_t i = 0; i < w->shared_count; i++)
		if (!strcmp(w->shared[i].name, name))
			return &w->shared[i];
	return NULL;
}

static void waiters_mark(struct lb_takeover_waiters *w, const struct lb_rule *rule, uint8_t found)
{
	if (w->rules[rule->index].found & found)
		return;
	w->rules[rule->index].found |= found;
	for (size_t i = 0; i < rule->config->shared_limits_count; i++) {
		const struct shared fresh = {rule->config->shared_limits[i].name, found};
		struct shared *known = waiters_find_shared(w, fresh.name);

		if (known)
			known->found |= found;
		else
			(void)LB_ARRAY_APPEND(w->shared, w->shared_count, fresh);
	}
}

/* Returns what was found for <rule>, and for the rules that share a limit with it. */
static uint8_t waiters_found_around(const struct lb_takeover_waiters *w, const struct lb_rule *rule)
{
	uint8_t found = w->rules[rule->index].found;

	for (size_t i = 0; i < rule->config->shared_limits_count; i++) {
		const struct shared *l =
			waiters_find_shared(w, rule->config->shared_limits[i].name);

		found |= l ? l->found : 0;
	}
	return found;
}

/* Whether <s> has used half of the time between the takeover and the end of its wait. */
static bool waiters_is_overdue(const struct lb_takeover_waiters *w, const struct lb_session *s)
{
	uint64_t cut_ms =
		MIN(lb_service_cut_ms(w->s, s->rule), lb_service_cut_ms(w->s, s->served_by));
	uint64_t waited_ms = w->now_ms - w->s->handed_over_ms;

	return waited_ms >= OVERDUE_MS || w->now_ms + waited_ms >= MIN(cut_ms, s->wait_until_ms);
}

void lb_takeover_waiters_begin(struct lb_takeover_waiters *w)
{
	w->now_ms = lb_clock_ms();
	memset(w->rules, 0, w->s->rules_count * sizeof(w->rules[0]));
	w->shared_count = 0;
}

void lb_takeover_waiters_note(struct lb_takeover_waiters *w, const struct lb_session *s,
			      bool counts, bool can_move)
{
	w->rules[s->rule->index].for_slot += s->awaits_slot;
	w->rules[s->served_by->index].for_backend += s->waiting;
	if (s->waiting || s->awaits_slot)
		waiters_mark(w, s->rule, !can_move && waiters_is_overdue(w, s) ? STARVES : WAITS);
	if (counts && s->backend)
		w->rules[s->served_by->index].found |= HAS_BACKEND;
	if (counts && (s->backend || s->has_rule_slot))
		waiters_mark(w, s->rule, HAS_SLOT);
}

/*
 * The workers go on during a survey, so a slot can pass from a session that it has not seen yet to
 * a waiter that it has seen. Then a queue has become shorter, and its waiters stay for now.
 */
void lb_takeover_waiters_end(struct lb_takeover_waiters *w)
{
	for (size_t i = 0; i < w->s->rules_count; i++) {
		const struct lb_rule *rule = &w->s->rules[i];
		const struct finding *f = &w->rules[i];

		if ((f->for_backend && f->for_backend > lb_select_waiting(rule->select)) ||
		    (f->for_slot && f->for_slot > lb_rule_limit_waiting(rule->limit)))
			waiters_mark(w, lb_rule_whole(rule), ADVANCED);
	}
}

bool lb_takeover_waiters_may_move(const struct lb_takeover_waiters *w, const struct lb_session *s)
{
	uint32_t own_max = s->rule->config->max_connections;

	if (waiters_is_overdue(w, s))
		return true;
	if (waiters_found_around(w, s->rule) & ADVANCED)
		return false;
	if (s->waiting)
		return !(w->rules[s->served_by->index].found & HAS_BACKEND);
	/* While the rule's own limit is full, the slots of other rules are of no use. */
	if (own_max && lb_rule_limit_usage(s->rule->limit).used >= own_max)
		return !(w->rules[s->rule->index].found & HAS_SLOT);
	return !(waiters_found_around(w, s->rule) & HAS_SLOT);
}

/* --- the slots of flows that have moved ------------------------------------------------------- */

void lb_takeover_waiters_keep(struct lb_takeover_waiters *w, struct lb_flow_slots *slots)
{
	if (LB_ARRAY_APPEND(w->kept, w->kept_count, *slots))
		lb_slots_release(slots, NULL);
}

void lb_takeover_waiters_release(struct lb_takeover_waiters *w)
{
	for (size_t i = w->kept_count; i--;) {
		uint8_t found = waiters_found_around(w, lb_rule_whole(w->kept[i].rule));

		if (found & WAITS && !(found & STARVES))
			continue;
		lb_slots_release(&w->kept[i], NULL);
		w->kept[i] = w->kept[--w->kept_count];
	}
}

int lb_takeover_waiters_new(struct lb_takeover_waiters **ret, const struct lb_service *s)
{
	struct lb_takeover_waiters *w =
		calloc(1, sizeof(*w) + s->rules_count * sizeof(w->rules[0]));

	if (!w)
		return -ENOMEM;
	w->s = s;
	*ret = w;
	return 0;
}

void lb_takeover_waiters_free(struct lb_takeover_waiters **pw)
{
	struct lb_takeover_waiters *w = LB_TAKE_PTR(*pw);

	if (!w)
		return;
	for (size_t i = 0; i < w->kept_count; i++)
		lb_pool_put(&w->kept[i].backend);
	free(w->kept);
	free(w->shared);
	free(w);
}

/* --- the message ------------------------------------------------------------------------------ */

_Static_assert(LB_TAKEOVER_RULE_MAX == LB_HANDOVER_RULE_MAX, "names are copied whole");

int lb_takeover_waiter_send(int fd, const struct lb_handover *h)
{
	const struct lb_handover_leg *leg = &h->leg[LB_LEG_CLIENT];
	struct lb_takeover_waiter body = {
		.accept_ns = h->accept_ns,
		.until_ms = h->wait_until_ms,
		.client = h->client,
		.destination = h->destination,
		.lead_in = leg->lead_in,
		.client_named = h->client_named,
		.has_slot = h->has_slot,
	};

	memcpy(body.rule.name, h->rule, sizeof(body.rule.name));
	return lb_takeover_send(fd, LB_TAKEOVER_WAITER, &body, sizeof(body), &leg->fd, 1);
}

static bool waiters_is_ip(const struct lb_addr *a)
{
	return a->sa.sa_family == AF_INET || a->sa.sa_family == AF_INET6;
}

int lb_takeover_waiter_read(struct lb_takeover_message *m, struct lb_handover **ret)
{
	struct lb_takeover_waiter body;
	struct lb_handover *h;

	memcpy(&body, m->body, sizeof(body));
	if (!body.until_ms || body.accept_ns > lb_clock_ns() || !waiters_is_ip(&body.client) ||
	    (body.destination.sa.sa_family && !waiters_is_ip(&body.destination)) ||
	    !memchr(body.rule.name, '\0', sizeof(body.rule.name)))
		return -EPROTO;
	h = malloc(sizeof(*h));
	if (!h)
		return -ENOMEM;
	*h = (struct lb_handover){
		.leg = {{.lead_in = body.lead_in}, {.fd = -1}},
		.accept_ns = body.accept_ns,
		.wait_until_ms = body.until_ms,
		.client = body.client,
		.destination = body.destination,
		.client_named = body.client_named,
		.has_slot = body.has_slot,
	};
	h->leg[LB_LEG_CLIENT].fd = LB_TAKE_FD(m->fds[0]);
	lb_list_init(&h->node);
	memcpy(h->rule, body.rule.name, sizeof(h->rule));
	*ret = h;
	return 0;
}
