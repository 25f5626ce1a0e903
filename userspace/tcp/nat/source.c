/* SPDX-License-Identifier: MIT */
/*
 * The path `nat` as the source of a flow table (struct lb_flow_source): it gives the table the
 * flows that go on, and gets their entries back.
 */
#include "base/cleanup.h"
#include "kernel/nat/conns.h"
#include "tcp/nat/handle.h"
#include "tcp/nat/record.h"
#include "tcp/table/away.h"
#include "tcp/table/check/keepalive.h"
#include "tcp/table/conntrack.h"
#include "tcp/table/limits.h"
#include "tcp/table/route.h"

/* Most clients that a worker prompts in a second: forged SYNs must not keep it busy. */
#define PROMPTS_MAX 256u
/* So long after a change of routes, the sweep has visited each handshake. */
#define FOLLOW_NS (2 * NAT_SECOND_NS)

static struct lb_nat_shard *source_shard_of(struct lb_flow_source *source)
{
	return lb_container_of(source, struct lb_nat_shard, source);
}

static struct lb_graft *source_entry_of(const struct lb_nat_shard *s, uint32_t entry)
{
	return lb_graft_table_entry(s->flows->grafts->table, entry);
}

/* --- flows that go on ------------------------------------------------------------------------- */

static bool source_has_flows(struct lb_flow_source *source)
{
	const struct lb_nat_shard *s = source_shard_of(source);

	if (!s->table)
		return false;
	lb_nat_backends_for_each_marked (i, s->flows->backends)
		if (__atomic_load_n(&lb_nat_backend(s->flows->nat, i)->flows, __ATOMIC_RELAXED))
			return true;
	return false;
}

static bool source_dozes(struct lb_flow_source *source)
{
	return lb_nat_flows_doze(source_shard_of(source)->flows);
}

static void source_count_in(struct lb_nat_shard *s, uint32_t entry, uint32_t backend)
{
	struct lb_nat_flows *f = s->flows;
	const struct lb_graft_owner *owner;

	lb_grafts_owner(f->grafts, entry)->client_waits = true;
	lb_nat_backends_hold(f->backends);
	owner = lb_nat_backends_owner(f->backends, backend);
	if (owner)
		lb_flow_table_enter(s->table, entry, owner->rule, owner->backend);
	else
		lb_flow_table_enter_unknown(s->table, entry);
	lb_nat_backends_let_go(f->backends);
}

/*
 * Claims the flow, whose lb_nat_side.live was <live>. False: the program has it, because it is just
 * ending, or has begun to wait for a rescue. lb/nat.h says why the steps have this order.
 */
static bool source_claim(struct lb_graft *g, struct lb_nat_side *side, uint32_t live)
{
	__atomic_store_n(&g->owner, LB_GRAFT_KEPT, __ATOMIC_SEQ_CST);
	if (__atomic_load_n(&g->stage, __ATOMIC_SEQ_CST) == LB_GRAFT_FULL &&
	    __atomic_compare_exchange_n(&side->live, &live, 0, false, __ATOMIC_SEQ_CST,
					__ATOMIC_SEQ_CST)) {
		/* No rescue has come. The client's answer makes the backend repeat its reset. */
		if (live & LB_NAT_HELD)
			(void)lb_graft_prompt_client(g);
		return true;
	}
	__atomic_store_n(&g->owner, LB_GRAFT_BY_PROGRAM, __ATOMIC_SEQ_CST);
	return false;
}

/* Whether the program has an established flow there, whose lb_nat_side.live is <live>. */
static bool source_has_flow(const struct lb_graft *g, uint32_t live)
{
	if (__atomic_load_n(&g->stage, __ATOMIC_ACQUIRE) != LB_GRAFT_FULL || lb_graft_has_ended(g))
		return false;
	/* Both peers have closed, but the rest of their data may still need sockets. */
	if (live == LB_NAT_RECORD)
		return !lb_graft_is_delivered(&g->leg[0], &g->leg[1]) ||
		       !lb_graft_is_delivered(&g->leg[1], &g->leg[0]);
	return (live & ~(uint32_t)LB_NAT_HELD) == (LB_NAT_SLOT | LB_NAT_RECORD);
}

/* Spares the flow table the look-up of routes that the program has just used. */
static void source_note_routes(struct lb_nat_shard *s, uint32_t entry)
{
	/* lb_nat_flows_note_routes() writes these in the opposite order. */
	uint32_t routings = __atomic_load_n(&s->flows->routings, __ATOMIC_ACQUIRE);
	uint64_t routed_ns = __atomic_load_n(&s->flows->routed_ns, __ATOMIC_RELAXED);

	if (routed_ns && source_entry_of(s, entry)->accept_ns > routed_ns)
		lb_flow_table_note_routes(s->table, entry, routings);
}

/* Moves a claimed flow from the program's counts to the daemon's. */
static void source_move_slots(struct lb_nat_shard *s, uint32_t entry)
{
	struct lb_nat_flows *f = s->flows;
	struct lb_graft_owner *owner = lb_grafts_owner(f->grafts, entry);
	const struct lb_nat_side *side = lb_nat_side(f->nat, entry);

	lb_flow_table_inherit_client(s->table, entry);
	/* The flow keeps its mark if its rule has lost the limit. */
	(void)lb_nat_conns_ask(f->nat,
			       &(struct lb_nat_conns_ask){LB_NAT_CONNS_PAY, .entry = entry});
	/* failover/resets.c reads these two counts in the opposite order. */
	if (owner->backend)
		__atomic_fetch_add(&owner->backend->nat_given, 1, __ATOMIC_SEQ_CST);
	__atomic_fetch_sub(&lb_nat_backend(f->nat, side->backend)->flows, 1, __ATOMIC_SEQ_CST);
	if (owner->backend)
		lb_backend_note_peak(owner->backend);
}

static void source_move_counts(struct lb_nat_shard *s, uint32_t entry, uint32_t live)
{
	struct lb_graft_owner *owner = lb_grafts_owner(s->flows->grafts, entry);
	const struct lb_nat_side *side = lb_nat_side(s->flows->nat, entry);
	struct lb_graft *g = source_entry_of(s, entry);

	if (live & LB_NAT_SLOT)
		source_move_slots(s, entry);
	else
		lb_flow_table_release_limits(s->table, entry);
	__atomic_fetch_or(&g->leg[LB_LEG_CLIENT].flags, LB_GRAFT_BEGAN_AS_NAT, __ATOMIC_RELAXED);
	lb_nat_record_begin(s->account, owner, g);
	lb_nat_record_tries(s->flows->nat, &side->failed, &owner->failed_tries);
}

/*
 * Gives the flow of <entry> to the flow table if the program has it, both peers have completed
 * their handshakes, no rescue is coming, and it is at least <age_ns> old. True when the flow table
 * has it now.
 */
static bool source_give_flow(struct lb_nat_shard *s, uint32_t entry, uint64_t age_ns)
{
	struct lb_graft *g;
	struct lb_nat_side *side;
	uint64_t accept_ns;
	uint32_t live;

	if (!s->table)
		return false;
	g = source_entry_of(s, entry);
	if (g->owner != LB_GRAFT_BY_PROGRAM)
		return false;
	side = lb_nat_side(s->flows->nat, entry);
	accept_ns = g->accept_ns;
	live = __atomic_load_n(&side->live, __ATOMIC_ACQUIRE);
	if ((age_ns && nat_now_ns(s) < accept_ns + age_ns) || !source_has_flow(g, live) ||
	    lb_nat_awaits_rescue(g, side, nat_now_ns(s)))
		return false;
	/* The limits must not miss the flow for a moment, so they count it twice for one. */
	source_count_in(s, entry, side->backend);
	if (!source_claim(g, side, live)) {
		lb_flow_table_release(s->table, entry);
		return false;
	}
	/* While this thread was not running, the entry may have got another flow. */
	if (g->accept_ns != accept_ns) {
		lb_flow_table_release(s->table, entry);
		source_count_in(s, entry, side->backend);
	}
	source_move_counts(s, entry, live);
	source_note_routes(s, entry);
	lb_graft_conntrack_inherit(
		s->flows->grafts, entry,
		lb_nat_claims_time(&s->flows->claims, side->backend, g->accept_ns));
	g->due_ns = 0;
	return true;
}

static void source_offer(struct lb_flow_source *source, uint32_t entry, uint64_t min_age_ns)
{
	(void)source_give_flow(source_shard_of(source), entry, min_age_ns);
}

/* To the program it is a flow that has ended and owes nothing, so its sweep frees the entry. */
static void source_take_back(struct lb_flow_source *source, uint32_t entry)
{
	struct lb_nat_shard *s = source_shard_of(source);

	__atomic_store_n(&source_entry_of(s, entry)->owner, LB_GRAFT_BY_PROGRAM, __ATOMIC_RELEASE);
	nat_note_time(s, &s->flows->busy_ns);
	if (lb_nat_flows_doze(s->flows))
		lb_nat_flows_wake(s->flows);
}

/* --- handshakes ------------------------------------------------------------------------------- */

static bool source_awaits_ack(const struct lb_nat_shard *s, uint32_t entry)
{
	const struct lb_graft *g = s->table ? source_entry_of(s, entry) : NULL;

	return g && g->owner == LB_GRAFT_BY_PROGRAM && g->stage == LB_GRAFT_FULL &&
	       __atomic_load_n(&lb_nat_side(s->flows->nat, entry)->live, __ATOMIC_ACQUIRE) &
		       LB_NAT_HALF;
}

/* Whether <which> selects a handshake of <g>'s client with the entry <backend>. */
static bool source_selects(struct lb_nat_shard *s, const struct lb_flows *which,
			   const struct lb_graft *g, uint32_t backend)
{
	const struct lb_graft_owner *owner;
	struct lb_addr client;
	bool selected;

	lb_graft_client(g, &client);
	lb_nat_backends_hold(s->flows->backends);
	owner = lb_nat_backends_owner(s->flows->backends, backend);
	selected = owner && lb_flows_include(which, owner->rule, owner->backend, &client);
	lb_nat_backends_let_go(s->flows->backends);
	return selected;
}

static bool source_cut_half_open(struct lb_flow_source *source, uint32_t entry,
				 const struct lb_flows *which)
{
	struct lb_nat_shard *s = source_shard_of(source);
	const struct lb_nat_side *side;
	uint32_t backend;
	struct lb_graft g;

	if (!source_awaits_ack(s, entry))
		return false;
	side = lb_nat_side(s->flows->nat, entry);
	backend = side->backend;
	/* The program may give the entry to another client at any time. */
	g = *source_entry_of(s, entry);
	if (!source_awaits_ack(s, entry) || side->backend != backend ||
	    !source_selects(s, which, &g, backend))
		return false;
	lb_graft_reset_peers(&g);
	return true;
}

/*
 * Lets the client repeat its ACK, if its handshake is not complete for some time. A listener
 * repeats its SYN-ACK when the client's ACK is lost. A backend that has sent a SYN
 * cookie does not, and a client that waits for the server's first words would wait for ever.
 */
static bool source_prompt(struct lb_nat_shard *s, uint32_t entry)
{
	const struct lb_graft *g;

	if (s->prompts == PROMPTS_MAX || !source_awaits_ack(s, entry))
		return false;
	/* The listener answers now. A prompt would keep its entry in conntrack for days. */
	if (lb_nat_side(s->flows->nat, entry)->failed.unheard)
		return false;
	g = source_entry_of(s, entry);
	/* In the second, fourth, sixth .. second after the SYN. */
	if (nat_now_ns(s) < g->accept_ns || (nat_now_ns(s) - g->accept_ns) / NAT_SECOND_NS % 2 == 0)
		return false;
	s->prompts++;
	return !lb_graft_prompt_client(g);
}

/*
 * Moves a handshake that is older than the routes, so that the backend's next SYN-ACK arrives.
 * True: the kernel was asked.
 */
static bool source_follow_route(struct lb_nat_shard *s, uint32_t entry)
{
	uint64_t routed_ns = __atomic_load_n(&s->flows->routed_ns, __ATOMIC_RELAXED);
	struct lb_graft *g = source_entry_of(s, entry);

	if (nat_now_ns(s) > routed_ns + FOLLOW_NS || !source_awaits_ack(s, entry) ||
	    g->accept_ns > routed_ns)
		return false;
	lb_graft_renew_route_of_handshake(s->flows->grafts->table, g);
	return true;
}

static bool source_visit(struct lb_flow_source *source, uint32_t entry)
{
	struct lb_nat_shard *s = source_shard_of(source);
	bool asked;

	if (!s->table)
		return false;
	lb_nat_timeouts_add(&s->timeouts, entry, nat_now_ns(s));
	if (s->timeouts.count)
		nat_look_soon(s);
	asked = source_follow_route(s, entry);
	return source_prompt(s, entry) || asked;
}

/* Keeps the slot of a flow whose backend has not accepted yet. */
static void source_keep_slot(struct lb_nat_shard *s, uint32_t entry)
{
	struct lb_nat_flows *f = s->flows;
	const struct lb_nat_side *side = lb_nat_side(f->nat, entry);
	const struct lb_graft_owner *owner;

	if (source_entry_of(s, entry)->owner != LB_GRAFT_BY_PROGRAM ||
	    !(__atomic_load_n(&side->live, __ATOMIC_ACQUIRE) & LB_NAT_SLOT))
		return;
	lb_nat_backends_hold(f->backends);
	owner = lb_nat_backends_owner(f->backends, side->backend);
	if (owner) {
		struct lb_flow_slots slots = {.rule = owner->rule};

		lb_slots_adopt(&slots, owner->backend);
		lb_flows_away_add(f->grafts->away, entry, slots, NULL);
	}
	lb_nat_backends_let_go(f->backends);
}

/* --- the interface ---------------------------------------------------------------------------- */

void lb_nat_shard_lend(struct lb_nat_shard *s)
{
	if (!s || !s->table)
		return;
	lb_shard_for_each (i, s->shard, lb_graft_table_entries(s->flows->grafts->table))
		if (!source_give_flow(s, i, 0))
			source_keep_slot(s, i);
}

void lb_nat_source_init(struct lb_nat_shard *s)
{
	s->source = (struct lb_flow_source){
		.offer = source_offer,
		.visit = source_visit,
		.cut_half_open = source_cut_half_open,
		.take_back = source_take_back,
		.has_flows = source_has_flows,
		.dozes = source_dozes,
		.count_ended = lb_nat_shard_count_ended,
		.inherits = lb_nat_is_adopted(s->flows->nat),
	};
}
