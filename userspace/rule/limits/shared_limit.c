/* SPDX-License-Identifier: MIT */
/* See rule_limit_state.h. A slot that one rule leaves unused must keep no other one waiting. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/cleanup.h"
#include "rule/limits/rule_limit_state.h"

struct lb_shared_limit {
	struct lb_list node;    /* in shared_all */
	struct lb_list members; /* struct lb_limit_member; never empty */
	uint32_t starving;      /* members whose rule starves */
	char name[];
};

static struct lb_list shared_all = {&shared_all, &shared_all};

static struct lb_limit_member *shared_member_of(struct lb_list *node)
{
	return lb_container_of(node, struct lb_limit_member, node);
}

/* --- allowances ------------------------------------------------------------------------------- */

struct shared_sums {
	uint64_t max;  /* the lowest limit that a rule states */
	uint64_t used; /* slots in use */
	uint64_t held; /* slots that are in use, or in an allowance */
	uint32_t rules;
};

static struct shared_sums shared_add_up(const struct lb_shared_limit *s)
{
	struct shared_sums sums = {.max = UINT32_MAX};

	lb_list_for_each (node, &s->members) {
		const struct lb_limit_member *m = shared_member_of(node);
		uint64_t count = lb_rule_limit_count(m->rule);

		sums.max = MIN(sums.max, m->max);
		sums.used += count;
		sums.held += MAX(count, m->rule->allowance);
		sums.rules++;
	}
	return sums;
}

/*
 * Takes back half of what each rule leaves unused. The program may begin connections until it has
 * been told, so the caller adds up again. False: nothing was unused.
 */
static bool shared_take_back(const struct lb_shared_limit *s)
{
	bool any = false;

	lb_list_for_each (node, &s->members) {
		struct lb_rule_limit *l = shared_member_of(node)->rule;
		uint64_t count = lb_rule_limit_count(l);

		if (count >= l->allowance)
			continue;
		l->allowance = (uint32_t)((count + l->allowance) / 2);
		lb_rule_limit_publish(l);
		any = true;
	}
	return any;
}

/* Returns the number of slots that no rule holds. It makes room for a fair part, if it can. */
static uint64_t shared_make_room(const struct lb_shared_limit *s)
{
	struct shared_sums sums = shared_add_up(s);

	if (sums.held + sums.max / (sums.rules ?: 1) / 2 < sums.max)
		return sums.max - sums.held;
	while (shared_take_back(s)) {
		sums = shared_add_up(s);
		if (sums.held < sums.max)
			break;
	}
	return sums.held < sums.max ? sums.max - sums.held : 0;
}

bool lb_shared_limits_grow(struct lb_rule_limit *l)
{
	uint32_t used = __atomic_load_n(&l->used, __ATOMIC_SEQ_CST);
	uint64_t room = UINT32_MAX;

	if (!l->members_count || lb_rule_limit_count(l) >= lb_rule_limit_own_slots(l))
		return false;
	for (uint32_t i = 0; i < l->members_count && room; i++) {
		uint64_t its = shared_make_room(l->members[i].of);

		room = MIN(room, its);
	}
	if (!room)
		return false;
	/* Adopted connections may be above the allowance. The sums have counted them as held. */
	l->allowance = MAX(used, l->allowance) + (uint32_t)(room + 1) / 2;
	lb_rule_limit_publish(l);
	return true;
}

uint64_t lb_shared_limits_unused(const struct lb_rule_limit *l)
{
	uint64_t unused = UINT32_MAX;

	for (uint32_t i = 0; i < l->members_count; i++) {
		const struct shared_sums sums = shared_add_up(l->members[i].of);

		unused = MIN(unused, sums.max - MIN(sums.max, sums.used));
	}
	return unused;
}

/* --- waiting clients -------------------------------------------------------------------------- */

bool lb_shared_limits_are_awaited(const struct lb_rule_limit *l)
{
	for (uint32_t i = 0; i < l->members_count; i++)
		if (l->members[i].of->starving)
			return true;
	return false;
}

/* While any rule starves, the program reports the ends of connections of all the others too. */
static void shared_set_starves(struct lb_rule_limit *l, bool starves)
{
	if (starves == l->starves)
		return;
	l->starves = starves;
	for (uint32_t i = 0; i < l->members_count; i++) {
		struct lb_shared_limit *s = l->members[i].of;

		if (starves ? s->starving++ : --s->starving)
			continue;
		lb_list_for_each (node, &s->members)
			lb_rule_limit_publish(shared_member_of(node)->rule);
	}
}

static void shared_note_waiters(struct lb_rule_limit *l)
{
	shared_set_starves(l,
			   l->queue.count && lb_rule_limit_count(l) < lb_rule_limit_own_slots(l));
}

static bool shared_serve_one(struct lb_shared_limit *s)
{
	if (!s->starving || !shared_make_room(s))
		return false;
	lb_list_for_each (node, &s->members) {
		struct lb_rule_limit *l = shared_member_of(node)->rule;

		if (!l->starves || !lb_rule_limit_serve_one(l))
			continue;
		lb_list_remove(node);
		lb_list_append(&s->members, node);
		shared_note_waiters(l);
		return true;
	}
	return false;
}

void lb_shared_limits_serve(struct lb_rule_limit *l)
{
	if (l->members_count)
		shared_note_waiters(l);
	for (uint32_t i = 0; i < l->members_count; i++)
		while (shared_serve_one(l->members[i].of))
			;
}

/* --- members ---------------------------------------------------------------------------------- */

/* Finds or makes the shared limit <name>. NULL: no memory. */
static struct lb_shared_limit *shared_named(const char *name)
{
	size_t size = strlen(name) + 1;
	struct lb_shared_limit *s;

	lb_list_for_each (node, &shared_all) {
		s = lb_container_of(node, struct lb_shared_limit, node);
		if (!strcmp(s->name, name))
			return s;
	}
	s = calloc(1, sizeof(*s) + size);
	if (!s)
		return NULL;
	memcpy(s->name, name, size);
	lb_list_init(&s->members);
	lb_list_append(&shared_all, &s->node);
	return s;
}

void lb_shared_limits_release(struct lb_rule_limit *l)
{
	shared_set_starves(l, false);
	while (l->members_count) {
		struct lb_limit_member *m = &l->members[--l->members_count];

		lb_list_remove(&m->node);
		while (shared_serve_one(m->of))
			;
		if (!lb_list_empty(&m->of->members))
			continue;
		lb_list_remove(&m->of->node);
		free(m->of);
	}
}

/* Whether <config> names the shared limits that <l> is in already. */
static bool shared_are_same(const struct lb_rule_limit *l, const struct lb_rule_config *config)
{
	bool same = l->members_count == config->shared_limits_count;

	for (uint32_t i = 0; same && i < l->members_count; i++)
		same = !strcmp(l->members[i].of->name, config->shared_limits[i].name);
	return same;
}

static bool shared_has(const struct lb_rule_limit *l, const struct lb_shared_limit *s)
{
	for (uint32_t i = 0; i < l->members_count; i++)
		if (l->members[i].of == s)
			return true;
	return false;
}

/*
 * A lower limit or a new member's connections may leave too little for the allowances. If more
 * connections are open than the limit permits, no rule may keep one: it would replace them.
 */
static void shared_fit(const struct lb_shared_limit *s)
{
	struct shared_sums sums;

	(void)shared_make_room(s);
	sums = shared_add_up(s);
	if (sums.held <= sums.max)
		return;
	lb_list_for_each (node, &s->members) {
		shared_member_of(node)->rule->allowance = 0;
		lb_rule_limit_publish(shared_member_of(node)->rule);
	}
}

int lb_shared_limits_join(struct lb_rule_limit *l, const struct lb_rule_config *config)
{
	bool same = shared_are_same(l, config);

	if (!same) {
		lb_shared_limits_release(l);
		l->allowance = 0;
	}
	for (size_t i = 0; i < config->shared_limits_count; i++) {
		const struct lb_shared_limit_config *c = &config->shared_limits[i];
		struct lb_limit_member *m = &l->members[same ? i : l->members_count];

		m->max = c->max_connections;
		if (same)
			continue;
		m->of = shared_named(c->name);
		if (!m->of)
			return -ENOMEM;
		if (shared_has(l, m->of))
			continue;
		m->rule = l;
		lb_list_append(&m->of->members, &m->node);
		l->members_count++;
	}
	lb_rule_limit_publish(l);
	for (uint32_t i = 0; i < l->members_count; i++)
		shared_fit(l->members[i].of);
	return 0;
}
