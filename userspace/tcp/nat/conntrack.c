/* SPDX-License-Identifier: MIT */
/* See conntrack.h. This file must never leave another connection without its entry. */
#include "tcp/nat/conntrack.h"

#include <string.h>
#include <sys/param.h>

#include "base/clock.h"

#define SECOND_NS 1000000000ull
/* Ports are claimed for what a backend needs in this time, but no fewer and no more than these. */
#define AHEAD_NS  250000000ull
#define AHEAD_MIN 2u
#define AHEAD_MAX 512u
/*
 * A quiet backend gets AHEAD_SPARE ports, for a burst. Thousands of backends must not fill
 * conntrack's table that way, so all together get SPARE_MAX of them in LB_NAT_CLAIM_NS.
 */
#define AHEAD_SPARE 32u
#define SPARE_MAX   8192u
/* How far the cursor may run when all ports of a backend are claimed. */
#define AHEAD_ALL (1u << 30)

/* --- ends ------------------------------------------------------------------------------------- */

/* Whether the client has begun a new connection from the same port, which has the entry now. */
static bool tracking_is_reused(const struct lb_nat_conntrack *c, const struct lb_nat_notice *n)
{
	const struct lb_graft *g = lb_graft_table_entry(c->table, n->index);

	return __atomic_load_n(&g->leg[0].flags, __ATOMIC_SEQ_CST) & LB_GRAFT_GONE &&
	       g->accept_ns == n->accept_ns;
}

static void tracking_on_closed(struct lb_nat_conntrack *c, const struct lb_nat_notice *n)
{
	if (n->index >= lb_graft_table_entries(c->table))
		return;
	c->ended = true;
	c->closed[c->closed_count++] = *n;
	if (c->closed_count == LB_CONNTRACK_BATCH)
		lb_nat_conntrack_flush(c);
}

static struct lb_tuple tracking_tuple_of(const struct lb_nat_notice *n)
{
	struct lb_tuple t = {.ipv6 = n->ipv6, .sport = n->client_port, .dport = n->own_port};

	memcpy(t.saddr, n->client, sizeof(t.saddr));
	memcpy(t.daddr, n->own, sizeof(t.daddr));
	return t;
}

/*
 * Conntrack deletes by addresses alone, and the client's next SYN may come while it does. A
 * firewall would drop that connection's packets as invalid. The program notes such a SYN before
 * conntrack sees it, so a second look finds every entry that may have been deleted wrongly. The
 * repair waits for the next call: it would make conntrack drop a SYN that is just getting its own
 * entry (__nf_conntrack_confirm()).
 */
void lb_nat_conntrack_flush(struct lb_nat_conntrack *c)
{
	struct lb_tuple tuples[LB_CONNTRACK_BATCH];
	size_t closed = c->closed_count, count = 0;

	for (size_t i = 0; i < c->doubtful_count; i++)
		lb_conntrack_restore(&c->doubtful[i]);
	c->closed_count = c->doubtful_count = 0;
	if (!closed || !lb_conntrack_is_used())
		return;
	for (size_t i = 0; i < closed; i++) {
		if (tracking_is_reused(c, &c->closed[i]))
			continue;
		tuples[count] = tracking_tuple_of(&c->closed[i]);
		c->closed[count++] = c->closed[i];
	}
	if (count)
		lb_conntrack_forget_all(tuples, count);
	__atomic_thread_fence(__ATOMIC_SEQ_CST);
	for (size_t i = 0; i < count; i++)
		if (tracking_is_reused(c, &c->closed[i]))
			c->doubtful[c->doubtful_count++] = tuples[i];
}

static void tracking_set_eager(struct lb_nat_conntrack *c)
{
	__atomic_store_n(&lb_nat_config(c->nat)->eager, lb_nat_terms(c->nat)->tracked && !c->polls,
			 __ATOMIC_SEQ_CST);
}

void lb_nat_conntrack_check(struct lb_nat_conntrack *c)
{
	__atomic_store_n(&lb_nat_terms(c->nat)->tracked, lb_conntrack_is_used(), __ATOMIC_SEQ_CST);
	tracking_set_eager(c);
}

bool lb_nat_conntrack_polls(struct lb_nat_conntrack *c)
{
	bool polled = c->polls;

	c->polls = c->ended && lb_nat_terms(c->nat)->tracked;
	c->ended = false;
	if (c->polls != polled)
		tracking_set_eager(c);
	/* One more poll finds the end that came just before wake-ups began again. */
	return c->polls || polled;
}

/* --- claims ----------------------------------------------------------------------------------- */

/* Ports that are claimed together, each with the number of its own address. */
struct tracking_batch {
	struct lb_tuple tuples[LB_CONNTRACK_BATCH];
	uint32_t sources[LB_CONNTRACK_BATCH];
	size_t count;
};

/* Claims the ports of <batch>, or lists them as taken, and empties it. */
static void tracking_claim_batch(struct lb_nat *nat, uint32_t backend, struct tracking_batch *batch)
{
	uint64_t taken = lb_conntrack_claim(batch->tuples, batch->count);

	for (size_t i = 0; i < batch->count; i++)
		if (taken >> i & 1)
			lb_nat_note_taken(nat, backend, batch->sources[i],
					  ntohs(batch->tuples[i].dport));
	batch->count = 0;
}

/* Claims the ports that <count> values of the cursor stand for, from <turn> on. */
static void tracking_claim(struct lb_nat *nat, uint32_t backend, uint32_t sources, uint32_t ports,
			   uint32_t turn, uint32_t count)
{
	const struct lb_nat_backend *b = lb_nat_backend(nat, backend);
	struct tracking_batch batch = {.count = 0};

	for (; count; count--, turn++) {
		uint16_t port = lb_nat_port_of(turn, sources, lb_nat_config(nat)->port_min, ports);
		uint32_t source = lb_nat_source_of(turn, sources);
		struct lb_tuple *t = &batch.tuples[batch.count];

		if (b->source[source].closed)
			continue;
		*t = (struct lb_tuple){.ipv6 = b->ipv6, .sport = b->port, .dport = htons(port)};
		memcpy(t->saddr, b->addr, sizeof(t->saddr));
		memcpy(t->daddr, b->source[source].addr, sizeof(t->daddr));
		batch.sources[batch.count++] = source;
		if (batch.count == LB_CONNTRACK_BATCH)
			tracking_claim_batch(nat, backend, &batch);
	}
	tracking_claim_batch(nat, backend, &batch);
}

/*
 * How many ports the backend is likely to need before the next refill. The number falls slowly,
 * because another burst may follow a pause.
 */
static uint32_t tracking_ahead(struct lb_nat_claims *claims, uint32_t cursor, uint64_t now_ns)
{
	uint64_t ahead = (cursor - claims->cursor) * AHEAD_NS / (now_ns - claims->filled_ns + 1);

	if (!claims->filled_ns)
		ahead = 0;
	claims->cursor = cursor;
	claims->filled_ns = now_ns;
	claims->ahead = (uint32_t)MIN(MAX(MAX(ahead, claims->ahead / 2), AHEAD_MIN), AHEAD_MAX);
	return claims->ahead;
}

/* Raises <ahead> to AHEAD_SPARE while the budget lasts. */
static uint32_t tracking_add_spare(struct lb_nat_conntrack *c, uint32_t ahead, uint64_t now_ns)
{
	if (ahead >= AHEAD_SPARE || c->spare_ns > now_ns + LB_NAT_CLAIM_NS)
		return ahead;
	c->spare_ns =
		MAX(c->spare_ns, now_ns) + LB_NAT_CLAIM_NS / SPARE_MAX * (AHEAD_SPARE - ahead);
	return AHEAD_SPARE;
}

/*
 * Claims the next ports of <backend>. Claims that are older than <age_ns> are made anew. Once all
 * ports are claimed, the cursor goes round them without any further work until then.
 */
static void tracking_refill(struct lb_nat_conntrack *c, uint32_t backend, uint64_t age_ns)
{
	const struct lb_nat_backend *b = lb_nat_backend(c->nat, backend);
	const struct lb_nat_config *config = lb_nat_config(c->nat);
	struct lb_nat_lease *lease = lb_nat_lease(c->nat, backend);
	struct lb_nat_claims *claims = &c->claims[backend];
	uint32_t sources =
		MIN(__atomic_load_n(&b->source_count, __ATOMIC_ACQUIRE), LB_NAT_SOURCES_MAX);
	uint32_t ports = (uint32_t)config->port_max - config->port_min + 1, all = sources * ports;
	uint32_t cursor = __atomic_load_n(&b->cursor, __ATOMIC_RELAXED), turn = lease->claimed;
	uint64_t now = lb_clock_ns(), since = lease->claimed_ns;
	uint32_t ahead = tracking_add_spare(c, tracking_ahead(claims, cursor, now), now);
	uint32_t end = cursor + ahead;

	if (!all)
		return;
	if (!lb_nat_holds(lb_nat_terms(c->nat), since, age_ns, now) ||
	    (int32_t)(cursor - turn) > 0) {
		claims->from = turn = cursor;
		since = now;
	}
	if ((int32_t)(end - turn) > 0 && turn - claims->from < all) {
		uint32_t count = MIN(end - turn, all - (turn - claims->from));

		tracking_claim(c->nat, backend, sources, ports, turn, count);
		turn += count;
	}
	if (turn - claims->from >= all)
		turn = cursor + AHEAD_ALL;
	/* The time comes last: it makes the program forget the taken ports of earlier claims. */
	__atomic_store_n(&lease->claimed, turn, __ATOMIC_SEQ_CST);
	__atomic_store_n(&lease->running_out, turn - ahead / 2, __ATOMIC_SEQ_CST);
	__atomic_store_n(&lease->claimed_ns, since, __ATOMIC_SEQ_CST);
	__atomic_store_n(&lease->asked_ns, 0, __ATOMIC_SEQ_CST);
}

void lb_nat_conntrack_notice(struct lb_nat_conntrack *c, const struct lb_nat_notice *n)
{
	if (n->kind == LB_NAT_NOTICE_CLOSED)
		tracking_on_closed(c, n);
	else if (n->kind == LB_NAT_NOTICE_FEW_PORTS && n->index < LB_NAT_BACKENDS_MAX)
		tracking_refill(c, n->index, LB_NAT_CLAIM_OLD_NS);
	else if (n->kind == LB_NAT_NOTICE_NO_PORT && n->index < LB_NAT_BACKENDS_MAX)
		tracking_refill(c, n->index, SECOND_NS);
}
