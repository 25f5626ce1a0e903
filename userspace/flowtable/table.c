/* SPDX-License-Identifier: MIT */
/*
 * See flow_table.h. The tc_graft program reports the end of a flow through a ring. A sweep visits
 * every pair once in SWEEP_MS. It finds flows that are idle or too old, and ends whose reports did
 * not fit in the ring.
 *
 * An ended graft lingers for LINGER_NS. In that time the program still forwards late segments and a
 * lost last ACK, as a socket in TIME_WAIT would answer them. When the flow goes on after a reset,
 * the reset was forged, and the flow lives on. After the linger the keys are deleted, and our stack
 * gets later packets with these addresses. A flow whose last ACK is missing lingers on until it
 * comes, or for LB_GRAFT_CLOSING_NS.
 *
 * The flow table must never touch a pair that a session still owns. In lb_graft_owner, such a pair
 * is not <counted>.
 */
#include "flowtable/table.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <lb/graft.h>

#include "backend/failed_tries.h"
#include "backend/ports.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/hash.h"
#include "base/log.h"
#include "flowtable/away.h"
#include "flowtable/close.h"
#include "flowtable/conntrack.h"
#include "flowtable/handle.h"
#include "flowtable/limits.h"
#include "flowtable/record.h"
#include "flowtable/route.h"
#include "host/watch.h"
#include "limits/acl.h"

#define SWEEP_MS    1000u
#define SWEEP_PARTS 8u
#define HURRY_MS    100u
/*
 * Most grafts whose routes are looked up in one event-loop iteration. A look-up takes up to 20
 * microseconds, and the worker's flows wait for it.
 */
#define ASKS_MAX  32u
#define LINGER_NS 1000000000ull
/* Age at which a flow that the kernel's program began (lb/nat.h) comes to this table. */
#define NAT_AGE_NS 1000000000ull
/*
 * Time between two looks at a pair that ended before its session had left it. The session takes
 * tens of ms.
 */
#define EARLY_MS 5u
/*
 * Least time between two renewals of trials after changes of filters. Hosts with containers change
 * their rules all the time.
 */
#define FILTERS_MS 10000u

enum foreign {
	OURS,
	THEIRS,
	/* free at the last visit; at the next one, the previous daemon no longer writes to it */
	FREED,
};

static void table_fold(struct lb_flow_table *ft, uint32_t pair)
{
	lb_graft_account_fold(ft->opts.account, table_owner_of(ft, pair), table_entry_of(ft, pair));
}

uint32_t lb_flow_table_hash(const char *name)
{
	return lb_hash_name(name);
}

/* --- counting --------------------------------------------------------------------------------- */

uint32_t lb_flow_table_fold(struct lb_flow_table *ft, uint32_t from)
{
	uint32_t left = lb_flow_table_pairs(ft) - from;
	uint32_t to = from + (left < LB_FLOW_TABLE_SLICE ? left : LB_FLOW_TABLE_SLICE);

	for (; from < to; from++) {
		/* The program counts the bytes of its flows only at their end. */
		table_ask_source(ft, from, 0);
		if (table_is_kept(ft, from))
			table_fold(ft, from);
	}
	return to;
}

/* --- the owner -------------------------------------------------------------------------------- */

/* The rule whose timeouts apply to the graft: its own, or the first one if its own was removed. */
static const struct lb_rule *table_timeouts_rule(struct lb_flow_table *ft, uint32_t pair)
{
	const struct lb_rule *rule = table_owner_of(ft, pair)->rule;

	if (rule)
		return rule;
	/* At least one rule is always in service. */
	for (rule = ft->opts.rules; !rule->config;)
		rule++;
	return rule;
}

/* Logs the end of a flow and stops counting it. Its addresses and its port may linger. */
static void table_write_down(struct lb_flow_table *ft, uint32_t pair)
{
	struct lb_graft *g = table_entry_of(ft, pair);

	table_fold(ft, pair);
	lb_graft_account_end(ft->opts.account, table_owner_of(ft, pair), g, table_now_ns(ft));
	lb_graft_count_out(ft, pair);
	g->owner = LB_GRAFT_LINGERS;
}

/* --- the end ---------------------------------------------------------------------------------- */

/* Removes the graft, and logs its end if that is not done. The pair is free afterwards. */
static void table_remove_pair(struct lb_flow_table *ft, uint32_t pair)
{
	struct lb_graft_owner *owner = table_owner_of(ft, pair);
	/* Taken from <owner> first: once the pair is released, another session may become its
	 * owner. */
	struct lb_ports *ports;

	if (table_entry_of(ft, pair)->owner == LB_GRAFT_KEPT)
		table_write_down(ft, pair);
	lb_failed_tries_free(&owner->failed_tries);
	ports = LB_TAKE_PTR(owner->ports);
	lb_grafts_release(ft->grafts, pair, ports);
	lb_ports_close(&ports);
}

static void table_write_off(struct lb_flow_table *ft, uint32_t pair, enum lb_reason reason)
{
	struct lb_graft *g = table_entry_of(ft, pair);

	g->end_reason = (uint8_t)(reason + 1);
	/* A lingering pair is in the queue <ended>, so table_on_due() removes it. */
	if (!g->due_ns)
		table_remove_pair(ft, pair);
}

static void table_end(struct lb_flow_table *ft, uint32_t pair, enum lb_reason reason)
{
	lb_graft_unhook(ft->grafts, pair);
	lb_graft_reset_peers(table_entry_of(ft, pair));
	table_write_off(ft, pair, reason);
}

static void table_arm_due(struct lb_flow_table *ft)
{
	uint64_t due, now = table_now_ns(ft);

	if (!ft->ended_count)
		return;
	due = table_entry_of(ft, ft->ended[ft->ended_at])->due_ns;
	lb_timer_start(ft->loop, &ft->due, due > now ? (due - now) / 1000000 + 1 : 0);
}

static void table_queue(struct lb_flow_table *ft, uint32_t pair)
{
	ft->ended[(ft->ended_at + ft->ended_count++) % ft->ended_size] = pair;
	if (ft->ended_count == 1)
		table_arm_due(ft);
}

static void table_linger(struct lb_flow_table *ft, uint32_t pair)
{
	struct lb_graft *g = table_entry_of(ft, pair);

	g->due_ns = table_now_ns(ft) + LINGER_NS;
	/* When both FINs are acknowledged, the end is certain. A reset may still turn out to be
	 * forged, so such a flow is logged after its linger. */
	if (g->owner == LB_GRAFT_KEPT && lb_graft_has_closed(g))
		table_write_down(ft, pair);
	table_queue(ft, pair);
}

/* Logs a flow that has ended at once, not after its linger. */
static void table_write_down_early(struct lb_flow_table *ft, uint32_t pair)
{
	struct lb_graft *g = table_entry_of(ft, pair);

	if (!g->due_ns)
		table_linger(ft, pair);
	if (g->owner == LB_GRAFT_KEPT)
		table_write_down(ft, pair);
}

/* Whether both peers have closed, and one may still repeat its FIN. */
static bool table_is_closing(const struct lb_graft *g, uint64_t now)
{
	return lb_graft_is_over(g) && !lb_graft_has_ended(g) &&
	       now < lb_graft_last_data_ns(g) + LB_GRAFT_CLOSING_NS;
}

/*
 * Whether a flow that is over waits only for the acknowledgement of a FIN, or waits in vain. Relay
 * has logged such a flow already.
 */
static bool table_is_done(const struct lb_graft *g, uint64_t now)
{
	bool delivered = true;

	for (unsigned int i = 0; i < 2; i++)
		delivered &= lb_graft_is_delivered(&g->leg[i], &g->leg[i ^ 1]);
	return lb_graft_is_over(g) && (delivered || !table_is_closing(g, now));
}

/*
 * Remembers a flow that ended before its session had left it. The program does not report that end
 * again, and the flow's place is free only when it is logged. If <early> is full, the sweep finds
 * the flow.
 */
static void table_look_again_soon(struct lb_flow_table *ft, uint32_t pair)
{
	if (ft->early_count == ft->ended_size)
		return;
	ft->early[ft->early_count++] = pair;
	if (!ft->soon.armed)
		lb_timer_start(ft->loop, &ft->soon, EARLY_MS);
}

/*
 * Handles a flow that may be over. When it is, it gives up its places in the limits at once, as a
 * relayed flow does. That holds also while a session still has the flow, or while the last
 * acknowledgement is on its way.
 */
static void table_look_at(struct lb_flow_table *ft, uint32_t pair)
{
	const struct lb_graft *g = table_entry_of(ft, pair);
	bool has_session = __atomic_load_n(&g->owner, __ATOMIC_ACQUIRE) == LB_GRAFT_SESSION;

	if (!lb_graft_is_over(g))
		return;
	if (has_session) {
		lb_grafts_leave_places(ft->grafts, pair);
	} else if (table_is_kept(ft, pair)) {
		lb_graft_count_leave_limits(ft, pair);
		lb_graft_conntrack_over(ft->grafts, pair);
	}
	if (!lb_graft_has_ended(g))
		return;
	if (has_session)
		table_look_again_soon(ft, pair);
	else if (table_is_kept(ft, pair) && !g->due_ns)
		table_linger(ft, pair);
}

static void table_on_soon(struct lb_timer *t)
{
	struct lb_flow_table *ft = lb_container_of(t, struct lb_flow_table, soon);
	uint32_t count = ft->early_count;

	/* table_look_at() may add pairs again. They only overwrite entries that the loop has
	 * already read. */
	ft->early_count = 0;
	for (uint32_t i = 0; i < count; i++)
		table_look_at(ft, ft->early[i]);
}

/*
 * Whether the reset by <leg>'s peer was forged. A peer that has reset sends only resets afterwards
 * (RFC 9293, 3.5.2), but this one has sent another packet. Packets of the other peer prove nothing,
 * because it may challenge the reset.
 */
static bool table_was_wrong(const struct lb_graft_leg *leg, uint64_t now)
{
	return leg->flags & LB_GRAFT_RST &&
	       __atomic_load_n(&leg->last_ns, __ATOMIC_RELAXED) > now - LINGER_NS / 2;
}

static void table_on_due(struct lb_timer *t)
{
	struct lb_flow_table *ft = lb_container_of(t, struct lb_flow_table, due);
	uint64_t now = table_now_ns(ft);

	while (ft->ended_count) {
		uint32_t pair = ft->ended[ft->ended_at];
		struct lb_graft *g = table_entry_of(ft, pair);
		bool gone = (g->leg[0].flags | g->leg[1].flags) & LB_GRAFT_GONE;

		if (g->due_ns > now)
			break;
		ft->ended_at = (ft->ended_at + 1) % ft->ended_size;
		ft->ended_count--;
		g->due_ns = 0;
		if (g->owner == LB_GRAFT_KEPT && !gone && !g->end_reason &&
		    (table_was_wrong(&g->leg[0], now) || table_was_wrong(&g->leg[1], now))) {
			for (unsigned int i = 0; i < 2; i++)
				__atomic_fetch_and(&g->leg[i].flags, ~(uint32_t)LB_GRAFT_RST,
						   __ATOMIC_RELAXED);
			continue;
		}
		if (!g->end_reason && table_is_closing(g, now))
			table_linger(ft, pair);
		else
			table_remove_pair(ft, pair);
	}
	table_arm_due(ft);
}

static void table_on_event(void *arg, const struct lb_graft_event *e)
{
	struct lb_flow_table *ft = arg;

	if (e->entry < lb_graft_table_entries(ft->grafts->table))
		table_look_at(ft, e->entry);
}

static void table_on_ring(struct lb_watch *w, uint32_t events)
{
	struct lb_flow_table *ft = lb_container_of(w, struct lb_flow_table, ring);

	/* The sweep finds flows whose events did not fit in the ring. */
	(void)lb_graft_table_consume(ft->grafts->table, table_on_event, ft);
}

static void table_on_netlink(struct lb_watch *w, uint32_t events)
{
	struct lb_flow_table *ft = lb_container_of(w, struct lb_flow_table, netlink);
	struct lb_netlink_scope scope;

	if (!lb_graft_table_follow(ft->grafts->table, &scope))
		return;
	lb_graft_trust_renew(&ft->grafts->trust, table_now_ns(ft));
	ft->scopes[++ft->news % LB_GRAFT_NEWS_KEPT] = scope;
	/* The sweep visits all pairs at once, unless it did so less than HURRY_MS ago. */
	if (table_now_ns(ft) - ft->hurried_ns < HURRY_MS * 1000000ull)
		return;
	ft->hurried_ns = table_now_ns(ft);
	ft->hurry = lb_flow_table_pairs(ft);
	lb_timer_start(ft->loop, &ft->sweep, 0);
}

int lb_flow_table_close(struct lb_flow_table *ft, uint32_t pair, enum lb_reason reason)
{
	struct lb_graft_end ends[2];
	int err = lb_graft_close_begin(ft->grafts, pair, ends);

	if (err > 0) {
		table_end(ft, pair, reason);
		return 0;
	}
	if (err)
		return err;
	table_write_off(ft, pair, reason);
	lb_graft_close_ends(ends);
	return 0;
}

/*
 * Closes an idle flow. If that is not possible, both peers get a RST, unless data has just moved.
 */
static void table_end_idle(struct lb_flow_table *ft, uint32_t pair)
{
	int err = lb_flow_table_close(ft, pair, LB_REASON_IDLE);

	if (err && err != -EAGAIN)
		table_end(ft, pair, LB_REASON_IDLE);
}

/* --- adoption --------------------------------------------------------------------------------- */

/*
 * Finds a rule by the hash of its name. A reload that removes a rule leaves a place without config,
 * also in front of other rules.
 */
const struct lb_rule *lb_flow_table_find_rule(const struct lb_flow_table *ft, uint32_t hash)
{
	for (size_t i = 0; i < ft->opts.rules_count; i++) {
		const struct lb_rule *rule = &ft->opts.rules[i];

		if (rule->config && lb_flow_table_hash(rule->config->name) == hash)
			return rule;
	}
	return NULL;
}

/*
 * Marks the flow's local port as used, even if no backend has the address of <peer>: one may be
 * added later.
 */
static void table_take_port(struct lb_flow_table *ft, uint32_t pair, const struct lb_addr *peer)
{
	const struct lb_graft_config *config = &ft->grafts->config;
	struct lb_graft_owner *owner = table_owner_of(ft, pair);
	struct lb_addr own;

	lb_graft_own(table_entry_of(ft, pair), LB_LEG_BACKEND, &own);
	if (lb_ports_open_from(ft->opts.ports, &own, peer, config->port_min, config->port_max,
			       &owner->ports))
		return;
	lb_ports_take(owner->ports, lb_graft_port(table_entry_of(ft, pair)));
}

static void table_adopt(struct lb_flow_table *ft, uint32_t pair)
{
	struct lb_graft *g = table_entry_of(ft, pair);
	struct lb_addr peer;

	lb_graft_count_adopt(ft, pair);
	lb_account_open(ft->opts.account, table_owner_of(ft, pair)->rule, 1);
	lb_graft_peer(g, LB_LEG_BACKEND, &peer);
	table_take_port(ft, pair, &peer);
	g->due_ns = 0;
	g->end_reason = 0;
	g->owner = LB_GRAFT_KEPT;
	ft->adopted++;
	/* A flow that has already ended is left to the first sweep, because a start that fails must
	 * not log it. */
}

/*
 * Whether nobody has this established flow any more, so that this daemon can take it:
 *  - Its daemon was killed while it closed the flow's sockets. They held no data any more, so the
 *    flow can go on (G8 in forward/graft/graft.c).
 *  - It began on the path of lb/nat.h, which is not in service any more.
 */
static bool table_is_orphan(const struct lb_graft *g)
{
	return g->stage == LB_GRAFT_FULL && g->accept_ns &&
	       (g->owner == LB_GRAFT_SESSION || g->owner == LB_GRAFT_BY_PROGRAM);
}

/* Whether the pair belongs to the path of lb/nat.h, with or without a flow. */
static bool table_is_programs(const struct lb_flow_table *ft, const struct lb_graft *g)
{
	return g->owner == LB_GRAFT_BY_PROGRAM && ft->opts.source && ft->opts.source->inherits;
}

/*
 * Frees a pair whose daemon has ended, and the flow's sockets with it. A flow in LB_GRAFT_PASS has
 * ended with its sockets. In LB_GRAFT_SPLIT the sockets may have held data that is lost now, and
 * nothing can tell, so both peers are reset.
 */
static void table_free_dead(struct lb_flow_table *ft, uint32_t pair)
{
	struct lb_graft *g = table_entry_of(ft, pair);

	if (g->stage != LB_GRAFT_FREE)
		lb_graft_unhook(ft->grafts, pair);
	if ((g->stage == LB_GRAFT_SPLIT || g->stage == LB_GRAFT_FULL) &&
	    g->owner != LB_GRAFT_LINGERS)
		lb_graft_reset_peers(g);
	memset(g, 0, sizeof(*g));
}

/* Adopts a flow that has ended and is logged, but still lingers. */
static void table_adopt_lingering(struct lb_flow_table *ft, uint32_t pair)
{
	struct lb_addr peer;

	lb_graft_peer(table_entry_of(ft, pair), LB_LEG_BACKEND, &peer);
	table_take_port(ft, pair, &peer);
	table_queue(ft, pair);
}

static void table_take_stock_of(struct lb_flow_table *ft, uint32_t pair)
{
	struct lb_graft *g = table_entry_of(ft, pair);
	bool is_free = g->stage == LB_GRAFT_FREE && g->owner != LB_GRAFT_BY_PROGRAM;

	if (is_free || table_is_programs(ft, g))
		return;
	if (table_has_left_session(g)) {
		table_adopt(ft, pair);
	} else if (g->owner == LB_GRAFT_LINGERS && g->due_ns) {
		table_adopt_lingering(ft, pair);
	} else if (ft->foreign) {
		ft->foreign[pair] = THEIRS;
		ft->foreign_count++;
	} else if (table_is_orphan(g)) {
		table_adopt(ft, pair);
	} else {
		table_free_dead(ft, pair);
	}
}

/* Adopts or frees all pairs that the kernel's table holds, then counts the free ones. */
static void table_take_stock(struct lb_flow_table *ft)
{
	for (uint32_t i = 0; i < lb_graft_table_entries(ft->grafts->table); i++)
		table_take_stock_of(ft, i);
	lb_grafts_count_free(ft->grafts);
}

/*
 * Takes over <pair> if the previous daemon has let go of it. <gone>: that daemon has ended, so it
 * has let go of all pairs. While it runs, it has the sockets of flows in LB_GRAFT_PASS and
 * LB_GRAFT_SPLIT.
 */
static void table_look_at_foreign(struct lb_flow_table *ft, uint32_t pair, bool gone)
{
	struct lb_graft *g = table_entry_of(ft, pair);
	bool is_free = g->stage == LB_GRAFT_FREE && g->owner != LB_GRAFT_BY_PROGRAM;

	if (!table_has_left_session(g) && !is_free && !gone) {
		ft->foreign[pair] = THEIRS;
		return;
	}
	if (is_free && ft->foreign[pair] != FREED && !gone) {
		ft->foreign[pair] = FREED;
		return;
	}
	ft->foreign[pair] = OURS;
	ft->foreign_count--;
	if (table_has_left_session(g) || table_is_orphan(g)) {
		table_adopt(ft, pair);
		return;
	}
	if (!is_free)
		table_free_dead(ft, pair);
	lb_grafts_add_free(ft->grafts, pair);
}

/* --- filters ---------------------------------------------------------------------------------- */

/*
 * Lets grafts be tried again, one flow between each two interfaces, because new filters or firewall
 * rules may drop forwarded packets. After several changes within FILTERS_MS, the trials begin at
 * the end of that time, so they cover the last change too.
 */
static void table_filters_renew(struct lb_flow_table *ft)
{
	ft->filters_ns = table_now_ns(ft);
	lb_debug("graft: filters or firewall rules have changed: the next flow is a trial");
	lb_graft_trust_renew(&ft->grafts->trust, ft->filters_ns);
}

static void table_filters_on_time(struct lb_timer *t)
{
	table_filters_renew(lb_container_of(t, struct lb_flow_table, filters_later));
}

static void table_filters_on_news(struct lb_watch *w, uint32_t events)
{
	struct lb_flow_table *ft = lb_container_of(w, struct lb_flow_table, filters);
	uint64_t passed_ms = (table_now_ns(ft) - ft->filters_ns) / 1000000;

	if (!lb_filter_news_read(ft->filter_news) || ft->filters_later.armed)
		return;
	if (!ft->filters_ns || passed_ms >= FILTERS_MS)
		table_filters_renew(ft);
	else
		lb_timer_start(ft->loop, &ft->filters_later, FILTERS_MS - passed_ms);
}

static void table_filters_follow(struct lb_flow_table *ft)
{
	int err = lb_filter_news_open(&ft->filter_news);

	lb_timer_init(&ft->filters_later, table_filters_on_time);
	if (!err)
		err = lb_watch_add(ft->loop, &ft->filters, lb_filter_news_fd(ft->filter_news),
				   EPOLLIN, table_filters_on_news);
	if (!err)
		return;
	lb_filter_news_close(&ft->filter_news);
	lb_warn("graft: changes of filters and firewall rules are not noticed: %s", strerror(-err));
}

static void table_filters_leave(struct lb_flow_table *ft)
{
	if (!ft->filter_news)
		return;
	lb_timer_stop(ft->loop, &ft->filters_later);
	lb_watch_remove(ft->loop, &ft->filters);
	lb_filter_news_close(&ft->filter_news);
}

/* --- the sweep -------------------------------------------------------------------------------- */

/*
 * Whether routes to the graft's peers may have changed since they were last looked up. Marks these
 * changes as seen.
 */
static bool table_has_news(struct lb_flow_table *ft, uint32_t pair)
{
	struct lb_graft_owner *owner = table_owner_of(ft, pair);
	const struct lb_graft *g = table_entry_of(ft, pair);
	uint32_t last = owner->asked;
	bool found = !last || ft->news - last > LB_GRAFT_NEWS_KEPT;

	owner->asked = ft->news;
	while (!found && last != ft->news) {
		const struct lb_netlink_scope *scope = &ft->scopes[++last % LB_GRAFT_NEWS_KEPT];

		for (unsigned int i = 0; i < 2; i++)
			found |= lb_netlink_scope_has(scope, g->leg[i].fixed & LB_GRAFT_IPV6,
						      g->leg[i].daddr);
	}
	return found;
}

/*
 * Moves a graft to the interfaces where its routes lead now. Without a route it stays as it is.
 * Returns false when the graft had to end: the kernel would now encrypt its packets, or they are
 * too large for the new route.
 */
static bool table_renew_ways(struct lb_flow_table *ft, uint32_t pair)
{
	for (unsigned int i = 0; i < 2; i++) {
		enum lb_why why =
			lb_graft_renew_way(ft->grafts->table, table_entry_of(ft, pair), i);

		if (why == LB_WHY_IPSEC || why == LB_WHY_MSS) {
			table_end(ft, pair, LB_REASON_ROUTE);
			return false;
		}
	}
	return true;
}

/*
 * Ends a living flow whose lifetime, idle time or half-closed time is over. True when the flow has
 * ended.
 */
static bool table_end_in_time(struct lb_flow_table *ft, uint32_t pair,
			      const struct lb_timeouts_config *t)
{
	const struct lb_graft *g = table_entry_of(ft, pair);
	uint64_t now = table_now_ns(ft), last = lb_graft_last_data_ns(g);

	if (t->max_lifetime_ms && now >= g->accept_ns + t->max_lifetime_ms * 1000000)
		table_end(ft, pair, LB_REASON_MAX_LIFETIME);
	else if (t->idle_ms && now >= last + t->idle_ms * 1000000)
		table_end_idle(ft, pair);
	else if (t->half_closed_ms && now >= last + t->half_closed_ms * 1000000 &&
		 lb_graft_is_half_closed(g))
		/* The flow goes on while data is on its way or a peer takes none: then it cannot be
		 * closed. */
		return !lb_flow_table_close(ft, pair, LB_REASON_HALF_CLOSED);
	else
		return false;
	return true;
}

/*
 * Visits one pair of the sweep. True when that took time in the kernel: a look-up of routes, or a
 * packet that was sent.
 */
static bool table_visit(struct lb_flow_table *ft, uint32_t pair)
{
	struct lb_graft *g = table_entry_of(ft, pair);
	const struct lb_timeouts_config *t;
	bool ask;

	if (ft->foreign && ft->foreign[pair])
		table_look_at_foreign(ft, pair, false);
	/* A new route or IPsec policy holds for young flows too. */
	table_ask_source(ft, pair, ft->hurry ? 0 : NAT_AGE_NS);
	if (!table_is_kept(ft, pair) || g->due_ns)
		return ft->opts.source && ft->opts.source->visit(ft->opts.source, pair);
	if (lb_graft_is_over(g))
		table_look_at(ft, pair);
	else if (table_owner_of(ft, pair)->vacated)
		lb_graft_count_enter_limits(ft, pair);
	if (lb_graft_has_ended(g))
		return false;
	if (table_is_done(g, table_now_ns(ft))) {
		table_write_down_early(ft, pair);
		return false;
	}
	/* At the first visit to a graft, the watchdog still remembers an earlier flow of the same
	 * pair. */
	if (!table_owner_of(ft, pair)->asked)
		lb_graft_watchdog_forget(&ft->watchdog, pair);
	ask = table_has_news(ft, pair);
	if (ask && !table_renew_ways(ft, pair))
		return true;
	ask |= lb_graft_conntrack_renew(ft->grafts, pair, table_now_ns(ft));
	t = &table_timeouts_rule(ft, pair)->config->timeouts;
	if (table_end_in_time(ft, pair, t))
		return true;
	return lb_graft_watchdog_look(&ft->watchdog, pair, t) || ask;
}

static void table_on_sweep(struct lb_timer *t)
{
	struct lb_flow_table *ft = lb_container_of(t, struct lb_flow_table, sweep);
	uint32_t pairs = lb_flow_table_pairs(ft), left = (pairs + SWEEP_PARTS - 1) / SWEEP_PARTS;
	uint32_t asks = ASKS_MAX;

	if (ft->awaits_older)
		lb_flow_table_adopt_rest(ft);
	if (!ft->foreign_count && !lb_flow_table_has_flows(ft))
		left = ft->hurry = 0;
	for (; left && asks; left--) {
		asks -= table_visit(ft, ft->at);
		ft->at = (ft->at + 1) % pairs;
		ft->hurry -= !!ft->hurry;
	}
	lb_timer_start(ft->loop, t, ft->hurry || !asks ? 1 : SWEEP_MS / SWEEP_PARTS);
}

static bool table_is_one_of(struct lb_flow_table *ft, uint32_t pair, struct lb_flows which)
{
	const struct lb_backend *backend = table_owner_of(ft, pair)->backend;
	struct lb_addr client;

	if (which.denied_by) {
		lb_graft_client(table_entry_of(ft, pair), &client);
		if (lb_acl_allows(which.denied_by, &client))
			return false;
	}
	return (!which.rule || lb_rule_is(table_timeouts_rule(ft, pair), which.rule)) &&
	       (!which.backend || (backend && backend->id == which.backend));
}

size_t lb_flow_table_select(struct lb_flow_table *ft, struct lb_flows which, enum lb_reason reason,
			    bool cut)
{
	size_t n = 0;

	for (uint32_t i = 0; i < lb_graft_table_entries(ft->grafts->table); i++) {
		struct lb_graft *g = table_entry_of(ft, i);

		table_ask_source(ft, i, 0);
		if (!table_is_kept(ft, i) || g->end_reason || !table_is_one_of(ft, i, which))
			continue;
		n++;
		if (cut && lb_graft_has_ended(g))
			table_write_down_early(ft, i);
		else if (cut)
			table_end(ft, i, reason);
	}
	return n;
}

/* --- one by one ------------------------------------------------------------------------------- */

uint32_t lb_flow_table_pairs(const struct lb_flow_table *ft)
{
	return lb_graft_table_entries(ft->grafts->table);
}

bool lb_flow_table_has_flows(const struct lb_flow_table *ft)
{
	return __atomic_load_n(&ft->grafts->kept, __ATOMIC_RELAXED) ||
	       (ft->opts.source && ft->opts.source->has_flows(ft->opts.source));
}

uint32_t lb_flow_table_next(struct lb_flow_table *ft, uint32_t from, uint32_t to)
{
	for (; from < to; from++) {
		const struct lb_graft *g = lb_graft_table_entry(ft->grafts->table, from);

		table_ask_source(ft, from, 0);
		if (table_is_kept(ft, from) && !g->due_ns && !g->end_reason &&
		    !lb_graft_has_ended(g))
			break;
	}
	return from;
}

void lb_flow_table_fold_one(struct lb_flow_table *ft, uint32_t pair)
{
	table_fold(ft, pair);
}

void lb_flow_table_end(struct lb_flow_table *ft, uint32_t pair, enum lb_reason reason)
{
	table_end(ft, pair, reason);
}

static void table_unwatch(struct lb_flow_table *ft)
{
	lb_timer_stop(ft->loop, &ft->sweep);
	lb_timer_stop(ft->loop, &ft->due);
	lb_timer_stop(ft->loop, &ft->soon);
	lb_graft_watchdog_stop(&ft->watchdog);
	table_filters_leave(ft);
	ft->early_count = 0;
	if (ft->ring.fd >= 0)
		lb_watch_remove(ft->loop, &ft->ring);
	if (ft->netlink.fd >= 0)
		lb_watch_remove(ft->loop, &ft->netlink);
}

static int table_watch(struct lb_flow_table *ft)
{
	int err = lb_watch_add(ft->loop, &ft->ring, lb_graft_table_ring_fd(ft->grafts->table),
			       EPOLLIN, table_on_ring);

	if (!err)
		err = lb_watch_add(ft->loop, &ft->netlink,
				   lb_graft_table_netlink_fd(ft->grafts->table), EPOLLIN,
				   table_on_netlink);
	if (!err)
		lb_timer_start(ft->loop, &ft->sweep, SWEEP_MS / SWEEP_PARTS);
	table_filters_follow(ft);
	return err;
}

/* --- from one daemon to the next -------------------------------------------------------------- */

void lb_flow_table_hand_over(struct lb_flow_table *ft)
{
	table_unwatch(ft);
	for (uint32_t i = 0; i < lb_graft_table_entries(ft->grafts->table); i++) {
		struct lb_graft_owner *owner = table_owner_of(ft, i);

		if (table_is_kept(ft, i)) {
			table_fold(ft, i);
			lb_account_open(ft->opts.account, owner->rule, -1);
			lb_graft_count_away(ft, i);
		}
		lb_failed_tries_free(&owner->failed_tries);
		lb_ports_close(&owner->ports);
	}
	lb_flows_away_watch(ft->grafts->away);
	ft->ended_count = 0;
	ft->lent = true;
}

void lb_flow_table_take_back(struct lb_flow_table *ft)
{
	ft->lent = false;
	for (uint32_t i = 0; i < lb_graft_table_entries(ft->grafts->table); i++) {
		struct lb_graft *g = table_entry_of(ft, i);

		/* A flow that a session has just left to this daemon is already counted. */
		if (table_has_left_session(g) && !table_owner_of(ft, i)->counted)
			table_adopt(ft, i);
		else if (g->owner == LB_GRAFT_LINGERS && g->due_ns)
			table_adopt_lingering(ft, i);
	}
	lb_flows_away_return(ft->grafts->away);
	/* If this fails for lack of memory, the ends of these flows go unnoticed until the next
	 * start. */
	(void)table_watch(ft);
}

void lb_flow_table_adopt_rest(struct lb_flow_table *ft)
{
	ft->awaits_older = ft->foreign_count;
	/* When the grafts are lent, the daemon that has them takes over these pairs too. */
	if (!ft->foreign_count || ft->lent || lb_graft_table_has_other_users(ft->grafts->table))
		return;
	for (uint32_t i = 0; i < lb_graft_table_entries(ft->grafts->table); i++)
		if (ft->foreign[i])
			table_look_at_foreign(ft, i, true);
}

/* --- birth and death -------------------------------------------------------------------------- */

int lb_flow_table_new(struct lb_flow_table **ret, const struct lb_flow_table_opts *opts)
{
	LB_AUTO(lb_flow_table_free) struct lb_flow_table *ft = calloc(1, sizeof(*ft));
	int err;

	if (!ft)
		return -ENOMEM;
	ft->opts = *opts;
	ft->grafts = opts->grafts;
	ft->loop = opts->account->loop;
	ft->ring.fd = ft->netlink.fd = -1;
	ft->news = 1;
	lb_timer_init(&ft->sweep, table_on_sweep);
	lb_timer_init(&ft->due, table_on_due);
	lb_timer_init(&ft->soon, table_on_soon);
	ft->ended_size = lb_graft_table_entries(ft->grafts->table);
	ft->ended = calloc(ft->ended_size, sizeof(*ft->ended));
	ft->early = calloc(ft->ended_size, sizeof(*ft->early));
	ft->awaits_older = !opts->shared && lb_graft_table_has_other_users(ft->grafts->table);
	if (opts->shared || ft->awaits_older) {
		ft->foreign = calloc(ft->ended_size, sizeof(*ft->foreign));
		if (!ft->foreign)
			return -ENOMEM;
	}
	ft->grafts->foreign = ft->foreign;
	if (!ft->ended || !ft->early ||
	    lb_graft_watchdog_init(&ft->watchdog, ft, ft->grafts, ft->loop))
		return -ENOMEM;
	err = lb_flows_away_new(&ft->grafts->away, ft->grafts, ft->loop);
	if (!err)
		err = table_watch(ft);
	if (err)
		return err;
	table_take_stock(ft);
	*ret = LB_TAKE_PTR(ft);
	return 0;
}

void lb_flow_table_free(struct lb_flow_table **table)
{
	struct lb_flow_table *ft = *table;

	if (!ft)
		return;
	*table = NULL;
	lb_flows_away_free(&ft->grafts->away);
	table_unwatch(ft);
	ft->grafts->foreign = NULL;
	free(ft->foreign);
	lb_graft_watchdog_fini(&ft->watchdog);
	free(ft->early);
	free(ft->ended);
	free(ft);
}

uint32_t lb_flow_table_adopted(const struct lb_flow_table *ft)
{
	return ft->adopted;
}
