/* SPDX-License-Identifier: MIT */
/* See claims.h. */
#include "tcp/nat/claims.h"

#include <string.h>
#include <sys/param.h>

#include "base/clock.h"
#include "host/conntrack.h"
#include "tcp/table/conntrack.h"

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

/* Ports that are claimed together, each with the number of its own address. */
struct claims_batch {
	struct lb_tuple tuples[LB_CONNTRACK_BATCH];
	uint32_t sources[LB_CONNTRACK_BATCH];
	size_t count;
};

/* Claims the ports of <batch>, or lists them as taken, and empties it. */
static void claims_make_batch(struct lb_nat *nat, uint32_t backend, struct claims_batch *batch)
{
	uint64_t taken = lb_conntrack_claim(batch->tuples, batch->count);

	for (size_t i = 0; i < batch->count; i++)
		if (taken >> i & 1)
			lb_nat_note_taken(nat, backend, batch->sources[i],
					  ntohs(batch->tuples[i].dport));
	batch->count = 0;
}

/* Claims the ports that <count> values of the cursor stand for, from <turn> on. */
static void claims_make(struct lb_nat *nat, uint32_t backend, uint32_t sources, uint32_t ports,
			uint32_t turn, uint32_t count)
{
	const struct lb_nat_backend *b = lb_nat_backend(nat, backend);
	struct claims_batch batch = {.count = 0};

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
			claims_make_batch(nat, backend, &batch);
	}
	claims_make_batch(nat, backend, &batch);
}

/*
 * How many ports the backend is likely to need before the next refill. The number falls slowly,
 * because another burst may follow a pause.
 */
static uint32_t claims_ahead(struct lb_nat_backend_claims *claims, uint32_t cursor, uint64_t now_ns)
{
	uint64_t ahead = (cursor - claims->cursor) * AHEAD_NS / (now_ns - claims->filled_ns + 1);

	if (!claims->filled_ns)
		ahead = 0;
	claims->cursor = cursor;
	claims->filled_ns = now_ns;
	claims->ahead = (uint32_t)MIN(MAX(MAX(ahead, claims->ahead / 2), AHEAD_MIN), AHEAD_MAX);
	return claims->ahead;
}

/* Returns AHEAD_SPARE while the budget lasts, and else 0. */
static uint32_t claims_take_spare(struct lb_nat_claims *c, uint64_t now_ns)
{
	if (c->spare_ns > now_ns + LB_NAT_CLAIM_NS)
		return 0;
	c->spare_ns = MAX(c->spare_ns, now_ns) + LB_NAT_CLAIM_NS / SPARE_MAX * AHEAD_SPARE;
	return AHEAD_SPARE;
}

static bool claims_are_needed(const struct lb_nat_claims *c, const struct lb_nat_backend *b,
			      uint32_t sources)
{
	for (uint32_t i = 0; i < sources; i++)
		if (lb_graft_conntrack_needs_ports(c->grafts, b->source[i].ifindex))
			return true;
	return false;
}

/*
 * Claims the next ports of <backend>. Claims that are older than <age_ns> are made anew. Once all
 * ports are claimed, the cursor goes round them without any further work until then. Returns
 * how many ports it has claimed. New claims get <spare> ports, or with 0 what the budget allows.
 */
static uint32_t claims_refill(struct lb_nat_claims *c, uint32_t backend, uint64_t age_ns,
			      uint32_t spare)
{
	const struct lb_nat_backend *b = lb_nat_backend(c->nat, backend);
	const struct lb_nat_config *config = lb_nat_config(c->nat);
	struct lb_nat_lease *lease = lb_nat_lease(c->nat, backend);
	struct lb_nat_backend_claims *claims = &c->backends[backend];
	uint32_t sources =
		MIN(__atomic_load_n(&b->source_count, __ATOMIC_ACQUIRE), LB_NAT_SOURCES_MAX);
	uint32_t ports = (uint32_t)config->port_max - config->port_min + 1, all = sources * ports;
	uint32_t cursor = __atomic_load_n(&b->cursor, __ATOMIC_RELAXED), turn = lease->claimed;
	uint64_t now = lb_clock_ns(), since = lease->claimed_ns, made = claims->made_ns;
	uint32_t ahead = claims_ahead(claims, cursor, now), end, count = 0;

	if (!all)
		return 0;
	if (!lb_nat_holds(lb_nat_terms(c->nat), since, age_ns, now) ||
	    (int32_t)(cursor - turn) > 0) {
		claims->from = turn = cursor;
		made = since = now;
		claims->spare = spare;
	}
	/* Later refills only replace what flows have used, so they cost the budget nothing. */
	if (!spare && ahead < AHEAD_SPARE && claims->spare < AHEAD_SPARE)
		claims->spare = claims_take_spare(c, now) ?: claims->spare;
	ahead = MAX(ahead, claims->spare);
	end = cursor + ahead;
	/* <now> was read before, so these claims are void if masquerading has begun since. */
	if (!claims_are_needed(c, b, sources)) {
		turn = claims->from + all;
		made = 0;
	}
	if ((int32_t)(end - turn) > 0 && turn - claims->from < all) {
		count = MIN(end - turn, all - (turn - claims->from));
		claims_make(c->nat, backend, sources, ports, turn, count);
		turn += count;
	}
	if (turn - claims->from >= all)
		turn = cursor + AHEAD_ALL;
	__atomic_store_n(&claims->made_ns, made, __ATOMIC_SEQ_CST);
	/* The time comes last: it makes the program forget the taken ports of earlier claims. */
	__atomic_store_n(&lease->claimed, turn, __ATOMIC_SEQ_CST);
	__atomic_store_n(&lease->running_out, turn - ahead / 2, __ATOMIC_SEQ_CST);
	__atomic_store_n(&lease->claimed_ns, since, __ATOMIC_SEQ_CST);
	__atomic_store_n(&lease->asked_ns, 0, __ATOMIC_SEQ_CST);
	return count;
}

uint32_t lb_nat_claims_answer(struct lb_nat_claims *c, const struct lb_nat_notice *n)
{
	uint32_t count = 0;

	if (n->index >= LB_NAT_BACKENDS_MAX)
		return 0;
	pthread_mutex_lock(&c->lock);
	if (n->kind == LB_NAT_NOTICE_FEW_PORTS)
		count = claims_refill(c, n->index, LB_NAT_CLAIM_OLD_NS, 0);
	else if (n->kind == LB_NAT_NOTICE_NO_PORT)
		count = claims_refill(c, n->index, SECOND_NS, 0);
	pthread_mutex_unlock(&c->lock);
	return count;
}

void lb_nat_claims_keep(struct lb_nat_claims *c, uint32_t backend, uint64_t age_ns, uint32_t ports)
{
	uint64_t since =
		__atomic_load_n(&lb_nat_lease(c->nat, backend)->claimed_ns, __ATOMIC_RELAXED);

	if (lb_nat_holds(lb_nat_terms(c->nat), since, age_ns, lb_clock_ns()))
		return;
	pthread_mutex_lock(&c->lock);
	(void)claims_refill(c, backend, age_ns, MIN(ports, AHEAD_SPARE));
	pthread_mutex_unlock(&c->lock);
}

uint64_t lb_nat_claims_time(const struct lb_nat_claims *c, uint32_t backend, uint64_t accept_ns)
{
	uint64_t made = __atomic_load_n(&c->backends[backend].made_ns, __ATOMIC_SEQ_CST);

	/* The lease has another time if its number has got another backend. */
	if (made != __atomic_load_n(&lb_nat_lease(c->nat, backend)->claimed_ns, __ATOMIC_SEQ_CST))
		return 0;
	return made < accept_ns &&
			       lb_nat_holds(lb_nat_terms(c->nat), made, LB_NAT_CLAIM_NS, accept_ns)
		       ? made
		       : 0;
}

void lb_nat_claims_init(struct lb_nat_claims *c, struct lb_nat *nat, const struct lb_grafts *grafts)
{
	c->nat = nat;
	c->grafts = grafts;
	pthread_mutex_init(&c->lock, NULL);
}

void lb_nat_claims_fini(struct lb_nat_claims *c)
{
	pthread_mutex_destroy(&c->lock);
}
