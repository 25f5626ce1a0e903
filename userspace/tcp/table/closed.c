/* SPDX-License-Identifier: MIT */
/*
 * See closed.h. This file must never leave another connection without its entry.
 *
 * Conntrack finds an entry by addresses alone, and the client's next SYN may come meanwhile. A
 * firewall would drop that connection's packets as invalid. The program notes such a SYN before
 * conntrack sees it, so a second look finds every entry that may have been ended wrongly. The
 * repair waits for the next flush: it would make conntrack drop a SYN that is just getting its own
 * entry (__nf_conntrack_confirm()).
 */
#include "tcp/table/closed.h"

#include <sys/param.h>

#include "base/cleanup.h"
#include "tcp/table/entries.h"

/* Longest wait for that flush. */
#define REPAIR_MS 3u

/* Whether the client has begun a new connection from the same port, which has the entry now. */
static bool closed_is_reused(const struct lb_closed_clients *c,
			     const struct lb_closed_client *client)
{
	const struct lb_graft *g = lb_graft_table_entry(c->table, client->entry);

	return __atomic_load_n(&g->leg[0].flags, __ATOMIC_SEQ_CST) & LB_GRAFT_GONE &&
	       g->accept_ns == client->accept_ns;
}

/* Lets the program pass the client's next SYN, now that the firewall will judge it. */
static void closed_untrack(const struct lb_closed_clients *c, const struct lb_closed_client *client)
{
	struct lb_graft *g = lb_graft_table_entry(c->table, client->entry);

	if (__atomic_load_n(&g->leg[0].flags, __ATOMIC_RELAXED) & LB_GRAFT_TRACKED &&
	    g->accept_ns == client->accept_ns)
		__atomic_fetch_and(&g->leg[0].flags, ~(uint32_t)LB_GRAFT_TRACKED, __ATOMIC_SEQ_CST);
}

/*
 * Repairs the entry of <tuple>. True: that connection is over already, and its end may have
 * come first, so *ret has to be ended once more.
 */
static bool closed_repair(const struct lb_closed_clients *c, const struct lb_tuple *tuple,
			  struct lb_closed_client *ret)
{
	const struct lb_graft *g;
	uint32_t index;

	lb_conntrack_restore(tuple);
	if (lb_graft_table_find(c->table, tuple, &index))
		return false;
	g = lb_graft_table_entry(c->table, index / 2);
	*ret = (struct lb_closed_client){*tuple, index / 2, g->accept_ns};
	return lb_graft_is_over(g);
}

static void closed_end(struct lb_closed_clients *c, struct lb_closed_client *all, size_t closed)
{
	struct lb_tuple tuples[LB_CONNTRACK_BATCH];
	size_t count = 0;

	if (!closed || !lb_conntrack_is_used())
		return;
	for (size_t i = 0; i < closed; i++) {
		if (closed_is_reused(c, &all[i]))
			continue;
		tuples[count] = all[i].tuple;
		all[count++] = all[i];
	}
	if (count)
		lb_conntrack_close_all(tuples, count);
	__atomic_thread_fence(__ATOMIC_SEQ_CST);
	for (size_t i = 0; i < count; i++) {
		if (closed_is_reused(c, &all[i]))
			c->doubtful[c->doubtful_count++] = tuples[i];
		closed_untrack(c, &all[i]);
	}
}

void lb_closed_clients_flush(struct lb_closed_clients *c)
{
	struct lb_closed_client again[LB_ARRAY_SIZE(c->doubtful)];
	size_t again_count = 0;

	for (size_t i = 0; i < c->doubtful_count; i++)
		again_count += closed_repair(c, &c->doubtful[i], &again[again_count]);
	c->doubtful_count = 0;
	closed_end(c, again, MIN(again_count, LB_CONNTRACK_BATCH));
	closed_end(c, c->all, c->count);
	c->count = 0;
	if (c->doubtful_count)
		lb_timer_start(c->loop, &c->repair, REPAIR_MS);
}

void lb_closed_clients_add(struct lb_closed_clients *c, const struct lb_closed_client *client)
{
	c->all[c->count++] = *client;
	if (c->count == LB_CONNTRACK_BATCH)
		lb_closed_clients_flush(c);
}

static void closed_on_repair(struct lb_timer *t)
{
	lb_closed_clients_flush(lb_container_of(t, struct lb_closed_clients, repair));
}

void lb_closed_clients_init(struct lb_closed_clients *c, struct lb_graft_table *table,
			    struct lb_loop *loop)
{
	c->table = table;
	c->loop = loop;
	lb_timer_init(&c->repair, closed_on_repair);
}

void lb_closed_clients_stop(struct lb_closed_clients *c)
{
	lb_closed_clients_flush(c);
	lb_timer_stop(c->loop, &c->repair);
}
