/* SPDX-License-Identifier: MIT */
/* The table of members by id, the order of probing, and the queue of changes. See member.h. */
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/hash.h"
#include "cluster/member_state.h"

#define ROOM_FEW 16u

uint64_t member_random(struct lb_membership *g, uint64_t below)
{
	return lb_hash_mix(lb_random_next(&g->random)) % below;
}

void member_health(struct lb_membership *g, int by)
{
	int health = (int)g->health + by;

	if (health < 0)
		health = 0;
	if (health > (int)LB_MEMBER_HEALTH_MAX)
		health = (int)LB_MEMBER_HEALTH_MAX;
	g->health = (uint32_t)health;
}

uint32_t member_lower_bound(const struct lb_membership *g, uint64_t id)
{
	uint32_t low = 0, high = g->count;

	while (low < high) {
		uint32_t mid = low + (high - low) / 2;

		if (g->sorted[mid].id < id)
			low = mid + 1;
		else
			high = mid;
	}
	return low;
}

struct member *member_find(const struct lb_membership *g, uint64_t id)
{
	uint32_t at = member_lower_bound(g, id);

	return at < g->count && g->sorted[at].id == id ? g->sorted[at].m : NULL;
}

static bool table_make_room(struct lb_membership *g)
{
	uint32_t room = g->room ? g->room * 2 : ROOM_FEW;
	struct member **order;
	struct slot *sorted;

	if (g->count < g->room)
		return true;
	sorted = reallocarray(g->sorted, room, sizeof(*sorted));
	if (!sorted)
		return false;
	g->sorted = sorted;
	order = reallocarray(g->order, room, sizeof(struct member *));
	if (!order)
		return false;
	g->order = order;
	g->room = room;
	return true;
}

static void table_put(struct lb_membership *g, struct member *m, uint32_t at)
{
	g->order[at] = m;
	m->index = at;
}

/*
 * Inserts <m> at a random position, as SWIM does: the last node to join must not be the last to be
 * probed.
 */
static void table_add_to_order(struct lb_membership *g, struct member *m)
{
	uint32_t at = (uint32_t)member_random(g, g->count);

	if (at < g->count - 1)
		table_put(g, g->order[at], g->count - 1);
	table_put(g, m, at);
}

struct member *member_add(struct lb_membership *g, uint64_t id, const char *name)
{
	size_t bytes = strlen(name) + 1;
	struct member *m;
	uint32_t at;

	if (g->count >= g->params.members_max || !table_make_room(g)) {
		g->counts.full++;
		return NULL;
	}
	m = calloc(1, sizeof(*m) + bytes);
	if (!m) {
		g->counts.full++;
		return NULL;
	}
	m->id = id;
	memcpy(m->name, name, bytes);
	m->since_us = g->now_us;
	lb_list_init(&m->node);
	lb_list_init(&m->expiring);
	at = member_lower_bound(g, id);
	memmove(&g->sorted[at + 1], &g->sorted[at], (g->count - at) * sizeof(*g->sorted));
	g->sorted[at] = (struct slot){id, m};
	g->count++;
	table_add_to_order(g, m);
	return m;
}

static void table_dequeue_change(struct lb_membership *g, struct member *m)
{
	g->changes_count -= m->changed;
	m->changed = false;
	lb_list_remove(&m->node);
}

void member_remove(struct lb_membership *g, struct member *m)
{
	uint32_t at = member_lower_bound(g, m->id);

	table_dequeue_change(g, m);
	lb_list_remove(&m->expiring);
	g->count--;
	memmove(&g->sorted[at], &g->sorted[at + 1], (g->count - at) * sizeof(*g->sorted));
	if (m->index < g->count)
		table_put(g, g->order[g->count], m->index);
	free(m);
}

uint32_t member_pick(struct lb_membership *g, struct member **ret, uint32_t max,
		     bool (*fits)(const struct lb_membership *g, const struct member *m))
{
	uint32_t n = 0;

	for (uint32_t tries = 0; n < max && tries < 4 * max + 16; tries++) {
		struct member *m = g->order[member_random(g, g->count)];
		bool fresh = m != g->self && fits(g, m);

		for (uint32_t i = 0; i < n && fresh; i++)
			fresh = ret[i] != m;
		if (fresh)
			ret[n++] = m;
	}
	return n;
}

static void table_shuffle(struct lb_membership *g)
{
	for (uint32_t i = g->count; i > 1; i--) {
		uint32_t j = (uint32_t)member_random(g, i);
		struct member *m = g->order[i - 1];

		table_put(g, g->order[j], i - 1);
		table_put(g, m, j);
	}
	g->next = 0;
}

struct member *member_next(struct lb_membership *g)
{
	for (uint32_t i = 0; i < 2 * g->count; i++) {
		struct member *m;

		if (g->next >= g->count)
			table_shuffle(g);
		m = g->order[g->next++];
		if (m != g->self && m->state <= LB_MEMBER_SUSPECT)
			return m;
	}
	return NULL;
}

struct member *member_successor(const struct lb_membership *g)
{
	uint32_t at = member_lower_bound(g, g->self->id);

	for (uint32_t i = 1; i < g->count; i++) {
		struct member *m = g->sorted[(at + i) % g->count].m;

		if (m->state == LB_MEMBER_ALIVE)
			return m;
	}
	return NULL;
}

void member_update_of(const struct member *m, bool with_identity, struct lb_wire_update *u)
{
	u->id = m->id;
	u->incarnation = m->incarnation;
	u->state = (enum lb_member_state)m->state;
	u->accusers_count = m->accusers_count;
	memcpy(u->accusers, m->accusers, sizeof(u->accusers));
	u->has_identity = with_identity;
	if (!with_identity)
		return;
	u->identity.addr = m->addr;
	u->identity.config_hash = m->config_hash;
	memcpy(u->identity.version, m->version, sizeof(m->version));
	memcpy(u->identity.name, m->name, strlen(m->name) + 1);
}

/*
 * Returns how often this node sends a change: 4 * log10(nodes + 1), with the logarithm
 * rounded up.
 */
static uint8_t table_sends_max(const struct lb_membership *g)
{
	uint8_t n = 4;

	for (uint32_t power = 10; power <= g->alive && n < SENDS_MAX; power *= 10)
		n += 4;
	return n;
}

static void table_queue_change(struct lb_membership *g, struct member *m, uint8_t sent)
{
	m->sent = sent;
	m->changed = true;
	lb_list_append(&g->changes[sent], &m->node);
	g->changes_count++;
}

void member_announce(struct lb_membership *g, struct member *m)
{
	table_dequeue_change(g, m);
	table_queue_change(g, m, 0);
}

/* Adds changes to <out>, the least sent first, and each only once. */
void member_fill(struct lb_membership *g, struct lb_wire_out *out)
{
	uint8_t enough = table_sends_max(g);
	struct lb_list added;
	bool room = true;

	if (!g->changes_count)
		return;
	lb_list_init(&added);
	for (uint32_t n = 0; n < SENDS_MAX && room; n++) {
		while (!lb_list_empty(&g->changes[n])) {
			struct member *m = lb_container_of(g->changes[n].next, struct member, node);
			struct lb_wire_update u;

			member_update_of(m, m->state == LB_MEMBER_ALIVE, &u);
			room = lb_wire_add_update(out, &u);
			if (!room)
				break;
			table_dequeue_change(g, m);
			lb_list_append(&added, &m->node);
		}
	}
	while (!lb_list_empty(&added)) {
		struct member *m = lb_container_of(added.next, struct member, node);

		lb_list_remove(&m->node);
		if (m->sent + 1 < enough)
			table_queue_change(g, m, m->sent + 1);
	}
}
