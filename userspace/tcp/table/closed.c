/* SPDX-License-Identifier: MIT */
/*
 * See closed.h. This file must never leave another connection without its entry.
 *
 * Conntrack deletes by addresses alone, and the client's next SYN may come while it does. A
 * firewall would drop that connection's packets as invalid. The program notes such a SYN before
 * conntrack sees it, so a second look finds every entry that may have been deleted wrongly. The
 * repair waits for the next flush: it would make conntrack drop a SYN that is just getting its own
 * entry (__nf_conntrack_confirm()).
 */
#include "tcp/table/closed.h"

#include "base/cleanup.h"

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

void lb_closed_clients_flush(struct lb_closed_clients *c)
{
	struct lb_tuple tuples[LB_CONNTRACK_BATCH];
	size_t closed = c->count, count = 0;

	for (size_t i = 0; i < c->doubtful_count; i++)
		lb_conntrack_restore(&c->doubtful[i]);
	c->count = c->doubtful_count = 0;
	if (!closed || !lb_conntrack_is_used())
		return;
	for (size_t i = 0; i < closed; i++) {
		if (closed_is_reused(c, &c->all[i]))
			continue;
		tuples[count] = c->all[i].tuple;
		c->all[count++] = c->all[i];
	}
	if (count)
		lb_conntrack_forget_all(tuples, count);
	__atomic_thread_fence(__ATOMIC_SEQ_CST);
	for (size_t i = 0; i < count; i++) {
		if (closed_is_reused(c, &c->all[i]))
			c->doubtful[c->doubtful_count++] = tuples[i];
		closed_untrack(c, &c->all[i]);
	}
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
