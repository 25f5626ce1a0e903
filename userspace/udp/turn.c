/* SPDX-License-Identifier: MIT */
/* See turn.h. */
#include "udp/turn.h"

#include "backend/balance/method.h"
#include "config/listen.h"
#include "config/source.h"
#include "udp/shard.h"

/* A shard's turn ends when it has kept so many new clients. */
#define KEPT_MAX 256u
/* So many are enough after a batch of this size: the next shard reads while this one sends. */
#define KEPT_BUSY 8u
/* A shard that has got so many datagrams in a row reads the listener itself. */
#define STREAK_MAX 32u

/* Whether it matters for a new client how many flows are open. */
static bool turn_counts_flows(const struct lb_rule_config *config)
{
	for (size_t i = 0; i < config->backends_count; i++)
		if (config->backends[i].max_connections)
			return true;
	return config->max_connections || config->backend_connection_limit ||
	       config->client_connection_limit ||
	       lb_balance_methods[config->balance]->fallback == LB_BALANCE_BY_LOAD;
}

/*
 * Beside S5: a flow whose last answer the kernel has forwarded must not count when the client asks
 * again, and a shard can end only its own flows in time.
 */
static bool turn_needs_home(const struct lb_udp_listener *l)
{
	const struct lb_rule_config *config = l->rule->config;

	return config->udp.per_datagram || lb_config_rule_has_source_client(config) ||
	       lb_config_wide_at(config, &l->addr) ||
	       (lb_udp_counts_answers(l->rule) && turn_counts_flows(config));
}

static void turn_gather_flows(struct lb_udp *home)
{
	for (uint32_t i = 0; !home->paused && i < home->opts.table.meta->used; i++)
		if (lb_udp_keeper(home, i))
			lb_udp_move_home(&home->entries[i]);
}

void lb_udp_turn_judge(struct lb_udp_listener *l)
{
	struct lb_udp *home = l->reader->home;
	bool was_shared = !home->common->home_listeners;

	lb_udp_turn_forget(l);
	l->has_limits = l->rule->config->rate_limit.enabled || turn_counts_flows(l->rule->config);
	l->needs_home = turn_needs_home(l);
	home->common->home_listeners += l->needs_home;
	if (was_shared && l->needs_home)
		turn_gather_flows(home);
}

void lb_udp_turn_forget(struct lb_udp_listener *l)
{
	l->reader->common->home_listeners -= l->needs_home;
	l->needs_home = false;
}

static struct lb_udp *turn_after(const struct lb_udp *u, uint32_t steps)
{
	return u->common->shards[(u->index + steps) % (u->home->index + 1)];
}

struct lb_udp_way lb_udp_turn_way(struct lb_udp *u, struct lb_udp_listener *l,
				  const struct lb_udp_key *key)
{
	struct lb_udp *wish = u;
	struct lb_udp_way way;
	bool deals = false;

	if (!u->common->lanes)
		return (struct lb_udp_way){.to = u};
	if (u->common->home_listeners) {
		wish = u->home;
	} else if (!lb_udp_counts_answers(l->rule) && !l->has_limits) {
		wish = turn_after(u->home, __atomic_load_n(&u->common->dealt, __ATOMIC_RELAXED));
		deals = true;
	}
	way = lb_udp_lane_enter(u, key, wish);
	if (deals && way.is_new)
		__atomic_fetch_add(&u->common->dealt, 1, __ATOMIC_RELAXED);
	return way;
}

void lb_udp_turn_note(struct lb_udp_listener *l, const struct lb_udp_way *way)
{
	struct lb_udp_turn_at *t = &l->turn;

	t->kept += way->is_new && way->to == l->reader;
	t->streak = way->to == t->last ? t->streak + 1 : 1;
	t->last = way->to;
}

static void turn_on_message(struct lb_udp *u, struct lb_udp_inbox_message *msg)
{
	msg->listener->reader = u;
	lb_udp_listener_watch(msg->listener);
}

static struct lb_udp *turn_next(struct lb_udp_listener *l, uint32_t batch)
{
	uint32_t enough = batch >= KEPT_BUSY ? KEPT_BUSY : KEPT_MAX;
	struct lb_udp *u = l->reader;

	if (l->has_limits && !lb_udp_counts_answers(l->rule))
		enough = 1;
	if (l->turn.streak >= STREAK_MAX && l->turn.last && l->turn.last != u)
		return l->turn.last;
	if (l->turn.kept < enough || u->common->home_listeners)
		return u;
	return turn_after(u, 1);
}

void lb_udp_turn_pass(struct lb_udp_listener *l, uint32_t batch)
{
	struct lb_udp *u = l->reader, *to = turn_next(l, batch);

	if (to == u || u->common->in_barrier)
		return;
	l->turn = (struct lb_udp_turn_at){0};
	lb_udp_listener_unwatch(l);
	if (!lb_udp_post(u, to,
			 &(struct lb_udp_inbox_message){.fn = turn_on_message, .listener = l}))
		lb_udp_listener_watch(l);
}

void lb_udp_turns_recall(struct lb_udp *home)
{
	lb_list_for_each (node, &home->common->listeners) {
		struct lb_udp_listener *l = lb_container_of(node, struct lb_udp_listener, node);

		if (l->reader == home)
			continue;
		l->turn = (struct lb_udp_turn_at){0};
		lb_udp_listener_unwatch(l);
		l->reader = home;
		lb_udp_listener_watch(l);
	}
}
