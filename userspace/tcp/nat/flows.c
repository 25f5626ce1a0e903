/* SPDX-License-Identifier: MIT */
/* See flows.h. */
#include "tcp/nat/flows.h"

#include <errno.h>
#include <stdlib.h>

#include "balance/select.h"
#include "base/cleanup.h"
#include "base/log.h"
#include "base/plural.h"
#include "kernel/nat/conns.h"
#include "kernel/records.h"
#include "limits/rule_limit.h"
#include "tcp/nat/conntrack.h"
#include "tcp/nat/record.h"
#include "tcp/nat/timeouts.h"
#include "tcp/table/away.h"
#include "tcp/table/check/keepalive.h"
#include "tcp/table/limits.h"

/* Time between two looks at the ring, while flows end and while none does. */
#define BUSY_MS 20u
#define IDLE_MS 125u
/* Most entries that are given to the program at a time: each takes a system call. */
#define GIVE_MAX 4096u
/* Most clients that are prompted in a second: forged SYNs must not keep worker 0 busy. */
#define PROMPTS_MAX 256u
#define SECOND_NS   1000000000ull
/* So many slices hold a full ring of the shortest records. */
#define RING_SLICES (LB_NAT_RING_BYTES / sizeof(struct lb_nat_notice) / LB_RECORDS_SLICE + 1)
/* Least time between two warnings of lost records. */
#define LOSSES_NS (60 * SECOND_NS)

struct lb_nat_flows {
	struct lb_nat *nat;
	struct lb_nat_backends *backends;
	struct lb_grafts *grafts;
	/* Worker 0. */
	struct lb_flow_source source;
	struct lb_flow_table *table; /* NULL: stopped */
	struct lb_account *account;
	struct lb_timer look, poll;
	struct lb_watch ring;
	struct lb_task rest; /* reads what a slice has left in the ring */
	struct lb_nat_timeouts timeouts;
	struct lb_nat_conntrack conntrack;
	uint64_t looked_ns, second_ns;
	uint64_t record_ns;            /* when a flow last ended */
	uint64_t busy_ns;              /* when there was last a flow, or the end of one */
	uint64_t lost;                 /* LB_NAT_COUNT_LOST at the last warning */
	uint64_t warn_ns;              /* when the next warning may come */
	uint32_t prompts;              /* since <second_ns> */
	uint32_t swept;                /* the next entry for lb_nat_sweep() */
	const struct lb_rule *waiting; /* clients wait there, and a flow has ended */
};

static struct lb_nat_flows *nat_of(struct lb_flow_source *s)
{
	return lb_container_of(s, struct lb_nat_flows, source);
}

static uint64_t nat_now_ns(const struct lb_nat_flows *f)
{
	return lb_loop_now_ns(f->account->loop);
}

/* --- flows that have ended -------------------------------------------------------------------- */

/* Lets clients look again that wait where nat_note_slot() found a slot. */
static void nat_serve_queue(struct lb_nat_flows *f)
{
	if (!f->waiting)
		return;
	lb_select_look_again(f->waiting->select);
	lb_rule_limit_look_again(f->waiting->limit);
	f->waiting = NULL;
}

/* Clients of <rule> wait, and a slot may be free. Many ends are served at once. */
static void nat_note_slot(struct lb_nat_flows *f, const struct lb_rule *rule)
{
	if (f->waiting != rule)
		nat_serve_queue(f);
	f->waiting = rule;
}

static bool nat_is_queued(const struct lb_nat_flows *f, uint32_t rule)
{
	return rule < LB_NAT_RULES_MAX && lb_nat_has_waiters(lb_nat_rule(f->nat, rule));
}

static void nat_on_record(void *arg, const struct lb_nat_record *r)
{
	struct lb_nat_flows *f = arg;
	const struct lb_graft_owner *owner;

	if (r->backend >= LB_NAT_BACKENDS_MAX)
		return;
	owner = lb_nat_backends_owner(f->backends, r->backend);
	lb_nat_backends_note_record(f->backends, r->backend);
	f->record_ns = nat_now_ns(f);
	if (r->end == LB_NAT_END_OPENING) {
		lb_nat_timeouts_add(&f->timeouts, r->entry);
		return;
	}
	if (!owner && r->end == LB_NAT_END_SLOT)
		return;
	if (!owner) {
		const struct lb_graft_owner lost = {
			.rule = lb_flow_table_find_rule(f->table, r->rule_hash)};

		lb_nat_record_end(f->account, f->nat, &lost, r);
		return;
	}
	if (r->end != LB_NAT_END_SLOT)
		lb_nat_record_end(f->account, f->nat, owner, r);
	if (nat_is_queued(f, r->rule))
		nat_note_slot(f, owner->rule);
}

static void nat_on_notice(void *arg, const struct lb_nat_notice *n)
{
	struct lb_nat_flows *f = arg;

	lb_nat_conntrack_notice(&f->conntrack, n);
}

static void nat_on_rest(struct lb_task *t);

/* Reads one slice. True: the next event-loop iteration reads another. */
static bool nat_read_ring(struct lb_nat_flows *f)
{
	bool more =
		lb_nat_consume(f->nat, &(struct lb_nat_reader){nat_on_record, nat_on_notice, f});

	lb_nat_conntrack_flush(&f->conntrack);
	nat_serve_queue(f);
	if (more)
		lb_loop_again(f->account->loop, &f->rest, nat_on_rest);
	return more;
}

static void nat_on_rest(struct lb_task *t)
{
	nat_read_ring(lb_container_of(t, struct lb_nat_flows, rest));
}

/* Timers and events add no further slice to an iteration that has one. */
static void nat_begin_reading(struct lb_nat_flows *f)
{
	if (!f->rest.queued)
		nat_read_ring(f);
}

static void nat_count_failures(struct lb_nat_flows *f)
{
	for (uint32_t i = 0; i < lb_nat_backends_used(f->backends); i++)
		lb_nat_backends_count_failures(f->backends, f->account, i);
}

/* The program keeps no peaks, so each look takes a sample of every backend's connections. */
static void nat_note_peaks(const struct lb_nat_flows *f)
{
	for (uint32_t i = 0; i < lb_nat_backends_used(f->backends); i++) {
		const struct lb_graft_owner *owner;

		if (!__atomic_load_n(&lb_nat_backend(f->nat, i)->flows, __ATOMIC_RELAXED))
			continue;
		owner = lb_nat_backends_owner(f->backends, i);
		if (owner)
			lb_backend_note_peak(owner->backend);
	}
}

static void nat_report_losses(struct lb_nat_flows *f)
{
	uint64_t lost = lb_nat_count(f->nat, LB_NAT_COUNT_LOST);

	if (lost <= f->lost)
		return;
	lb_warn("nat: %s missing from the access log and the counters: connections ended faster "
		"than worker 0 could record them",
		LB_COUNTED(lost - f->lost, "connection"));
	f->lost = lost;
	f->warn_ns = nat_now_ns(f) + LOSSES_NS;
}

static bool nat_count_ended(struct lb_flow_source *s, uint32_t *slices)
{
	struct lb_nat_flows *f = nat_of(s);

	if (!f->table)
		return false;
	if (!*slices)
		nat_count_failures(f);
	return nat_read_ring(f) && ++*slices < RING_SLICES;
}

void lb_nat_flows_read(struct lb_nat_flows *f)
{
	uint32_t slices = 0;

	if (!f || !f->table)
		return;
	while (nat_count_ended(&f->source, &slices))
		;
	nat_report_losses(f);
}

static void nat_on_poll(struct lb_timer *t)
{
	struct lb_nat_flows *f = lb_container_of(t, struct lb_nat_flows, poll);

	nat_begin_reading(f);
	if (!t->armed && lb_nat_conntrack_polls(&f->conntrack))
		lb_timer_start(f->account->loop, t, LB_NAT_POLL_MS);
}

static void nat_on_ring(struct lb_watch *w, uint32_t events)
{
	nat_on_poll(&lb_container_of(w, struct lb_nat_flows, ring)->poll);
}

/* --- flows that go on ------------------------------------------------------------------------- */

static bool nat_has_flows(struct lb_flow_source *s)
{
	const struct lb_nat_flows *f = nat_of(s);

	for (uint32_t i = 0; f->table && i < lb_nat_backends_used(f->backends); i++)
		if (__atomic_load_n(&lb_nat_backend(f->nat, i)->flows, __ATOMIC_RELAXED))
			return true;
	return false;
}

static void nat_count_in(struct lb_nat_flows *f, uint32_t entry, uint32_t backend)
{
	const struct lb_graft_owner *owner = lb_nat_backends_owner(f->backends, backend);

	lb_grafts_owner(f->grafts, entry)->client_waits = true;
	if (owner)
		lb_flow_table_enter(f->table, entry, owner->rule, owner->backend);
	else
		lb_flow_table_enter_unknown(f->table, entry);
}

/*
 * Claims the flow. False: the program has it, because it is just ending. lb/nat.h says why the
 * steps have this order.
 */
static bool nat_claim(struct lb_graft *g, struct lb_nat_side *side)
{
	uint32_t live = LB_NAT_SLOT | LB_NAT_RECORD;

	__atomic_store_n(&g->owner, LB_GRAFT_KEPT, __ATOMIC_SEQ_CST);
	if (__atomic_load_n(&g->stage, __ATOMIC_SEQ_CST) == LB_GRAFT_FULL &&
	    __atomic_compare_exchange_n(&side->live, &live, 0, false, __ATOMIC_SEQ_CST,
					__ATOMIC_SEQ_CST))
		return true;
	__atomic_store_n(&g->owner, LB_GRAFT_BY_PROGRAM, __ATOMIC_SEQ_CST);
	return false;
}

/* Whether the program has an established flow there. */
static bool nat_has_flow(const struct lb_graft *g, const struct lb_nat_side *side)
{
	return __atomic_load_n(&g->stage, __ATOMIC_ACQUIRE) == LB_GRAFT_FULL &&
	       __atomic_load_n(&side->live, __ATOMIC_ACQUIRE) == (LB_NAT_SLOT | LB_NAT_RECORD) &&
	       !lb_graft_has_ended(g);
}

/*
 * Gives the flow of <entry> to the flow table if the program has it, both peers have completed
 * their handshakes, and it is at least <age_ns> old. True when the flow table has it now.
 */
static bool nat_give_flow(struct lb_nat_flows *f, uint32_t entry, uint64_t age_ns)
{
	struct lb_graft *g;
	struct lb_nat_side *side;
	struct lb_backend *backend;
	uint64_t accept_ns;

	if (!f->table)
		return false;
	g = lb_graft_table_entry(f->grafts->table, entry);
	if (g->owner != LB_GRAFT_BY_PROGRAM)
		return false;
	side = lb_nat_side(f->nat, entry);
	accept_ns = g->accept_ns;
	if (!nat_has_flow(g, side) || (age_ns && nat_now_ns(f) < accept_ns + age_ns))
		return false;
	/* The limits must not miss the flow for a moment, so they count it twice for one. */
	nat_count_in(f, entry, side->backend);
	if (!nat_claim(g, side)) {
		lb_flow_table_leave(f->table, entry);
		return false;
	}
	/* While this thread was not running, the entry may have got another flow. */
	if (g->accept_ns != accept_ns) {
		lb_flow_table_leave(f->table, entry);
		nat_count_in(f, entry, side->backend);
	}
	lb_flow_table_inherit_client(f->table, entry);
	/* The flow keeps its mark if its rule has lost the limit. */
	(void)lb_nat_conns_ask(f->nat,
			       &(struct lb_nat_conns_ask){LB_NAT_CONNS_PAY, .entry = entry});
	/* failover/resets.c reads these two counts in the opposite order. */
	backend = lb_grafts_owner(f->grafts, entry)->backend;
	if (backend)
		__atomic_fetch_add(&backend->nat_given, 1, __ATOMIC_SEQ_CST);
	__atomic_fetch_sub(&lb_nat_backend(f->nat, side->backend)->flows, 1, __ATOMIC_SEQ_CST);
	if (backend)
		lb_backend_note_peak(backend);
	__atomic_fetch_or(&g->leg[LB_LEG_CLIENT].flags, LB_GRAFT_BEGAN_AS_NAT, __ATOMIC_RELAXED);
	lb_nat_record_begin(f->account, lb_grafts_owner(f->grafts, entry), g);
	lb_nat_record_tries(f->nat, &side->failed,
			    &lb_grafts_owner(f->grafts, entry)->failed_tries);
	f->grafts->conntrack_s[entry] = 0;
	g->due_ns = 0;
	return true;
}

static void nat_offer(struct lb_flow_source *s, uint32_t entry, uint64_t min_age_ns)
{
	(void)nat_give_flow(nat_of(s), entry, min_age_ns);
}

static bool nat_awaits_ack(const struct lb_nat_flows *f, uint32_t entry)
{
	const struct lb_graft *g = f->table ? lb_graft_table_entry(f->grafts->table, entry) : NULL;

	return g && g->owner == LB_GRAFT_BY_PROGRAM && g->stage == LB_GRAFT_FULL &&
	       __atomic_load_n(&lb_nat_side(f->nat, entry)->live, __ATOMIC_ACQUIRE) & LB_NAT_HALF;
}

static const struct lb_graft_owner *nat_half_open(struct lb_flow_source *s, uint32_t entry)
{
	struct lb_nat_flows *f = nat_of(s);

	if (!nat_awaits_ack(f, entry))
		return NULL;
	return lb_nat_backends_owner(f->backends, lb_nat_side(f->nat, entry)->backend);
}

/*
 * Lets the client repeat its ACK, if its handshake is not complete for some time. A listener
 * repeats its SYN-ACK when the client's ACK is lost. A backend that has sent a SYN
 * cookie does not, and a client that waits for the server's first words would wait for ever.
 */
static bool nat_prompt(struct lb_flow_source *s, uint32_t entry)
{
	struct lb_nat_flows *f = nat_of(s);
	const struct lb_graft *g;

	if (f->prompts == PROMPTS_MAX || !nat_awaits_ack(f, entry))
		return false;
	g = lb_graft_table_entry(f->grafts->table, entry);
	/* In the second, fourth, sixth .. second after the SYN. */
	if (nat_now_ns(f) < g->accept_ns || (nat_now_ns(f) - g->accept_ns) / SECOND_NS % 2 == 0)
		return false;
	f->prompts++;
	return !lb_graft_prompt_client(g);
}

/* Keeps the slot of a flow whose backend has not accepted yet. */
static void nat_keep_slot(struct lb_nat_flows *f, uint32_t entry)
{
	const struct lb_nat_side *side = lb_nat_side(f->nat, entry);
	const struct lb_graft_owner *owner = lb_nat_backends_owner(f->backends, side->backend);
	struct lb_flow_slots slots = {};

	if (lb_graft_table_entry(f->grafts->table, entry)->owner != LB_GRAFT_BY_PROGRAM ||
	    !(__atomic_load_n(&side->live, __ATOMIC_ACQUIRE) & LB_NAT_SLOT) || !owner)
		return;
	slots.rule = owner->rule;
	lb_slots_adopt(&slots, owner->backend);
	lb_flows_away_add(f->grafts->away, entry, slots, NULL);
}

void lb_nat_flows_lend(struct lb_nat_flows *f)
{
	for (uint32_t i = 0; f && f->table && i < lb_graft_table_entries(f->grafts->table); i++)
		if (!nat_give_flow(f, i, 0))
			nat_keep_slot(f, i);
}

/* --- entries ---------------------------------------------------------------------------------- */

/* Gives the program one more entry. False: there is none, or the program can hold no more. */
static bool nat_give_one(struct lb_nat_flows *f)
{
	struct lb_graft *g;
	uint32_t entry;

	if (lb_grafts_get(f->grafts, &entry))
		return false;
	g = lb_graft_table_entry(f->grafts->table, entry);
	__atomic_store_n(&g->owner, LB_GRAFT_BY_PROGRAM, __ATOMIC_SEQ_CST);
	if (lb_nat_give(f->nat, entry)) {
		lb_grafts_put(f->grafts, entry);
		return false;
	}
	return true;
}

/*
 * Gives the program the free entries. The daemon keeps an eighth of the table for its own flows,
 * until the program runs short; it takes entries back when it runs short itself (lb_grafts_get()).
 * True when more entries can be given at once.
 */
static bool nat_give_entries(struct lb_nat_flows *f)
{
	uint64_t dry_ns = __atomic_load_n(&lb_nat_config(f->nat)->dry_ns, __ATOMIC_RELAXED);
	uint32_t kept = lb_graft_table_entries_made(f->grafts->table) / 8, count = 0, unused;

	if (dry_ns && dry_ns + SECOND_NS > nat_now_ns(f))
		kept = 0;
	lb_grafts_provide(f->grafts);
	unused = lb_grafts_count_unused(f->grafts);
	while (unused-- > kept && count++ < GIVE_MAX)
		if (!nat_give_one(f))
			return false;
	return count > GIVE_MAX;
}

/* Lets the program look at the entries whose turn has come: at each entry once a second. */
static void nat_sweep_entries(struct lb_nat_flows *f, uint64_t passed_ns)
{
	uint32_t entries = lb_graft_table_entries(f->grafts->table);
	uint64_t count = entries * passed_ns / SECOND_NS + 1;

	if (count > entries - f->swept)
		count = entries - f->swept;
	(void)lb_nat_sweep(f->nat, f->swept, (uint32_t)count);
	f->swept = (f->swept + (uint32_t)count) % entries;
}

/* --- looks ------------------------------------------------------------------------------------ */

/* Once a second. */
static void nat_age_backend(struct lb_nat_flows *f, uint32_t index)
{
	const struct lb_graft_owner *owner = lb_nat_backends_owner(f->backends, index);

	/* The program may have refused a client for a moment in which a slot was free. */
	if (owner && nat_is_queued(f, owner->rule->index))
		nat_note_slot(f, owner->rule);
	if (lb_nat_backends_age(f->backends, index))
		f->busy_ns = nat_now_ns(f);
}

static void nat_on_look(struct lb_timer *t)
{
	struct lb_nat_flows *f = lb_container_of(t, struct lb_nat_flows, look);
	uint64_t now = nat_now_ns(f);
	bool busy;

	nat_count_failures(f);
	nat_note_peaks(f);
	nat_begin_reading(f);
	if (now - f->second_ns >= SECOND_NS) {
		f->second_ns = now;
		f->prompts = 0;
		if (now >= f->warn_ns)
			nat_report_losses(f);
		for (uint32_t i = 0; i < lb_nat_backends_used(f->backends); i++)
			nat_age_backend(f, i);
		nat_serve_queue(f);
	}
	if (f->record_ns > f->busy_ns)
		f->busy_ns = f->record_ns;
	lb_nat_timeouts_check(&f->timeouts, now);
	lb_nat_conntrack_check(&f->conntrack);
	busy = nat_give_entries(f) || f->timeouts.count || now - f->record_ns < SECOND_NS;
	/* Most entries are free some seconds after their flows have ended. Those that wait for a
	 * last acknowledgement take minutes. */
	nat_sweep_entries(f, (now - f->looked_ns) /
				     (now - f->busy_ns < LB_NAT_REST_S * SECOND_NS ? 1 : 30));
	f->looked_ns = now;
	lb_timer_start(f->account->loop, t, busy ? BUSY_MS : IDLE_MS);
}

/* --- start and stop --------------------------------------------------------------------------- */

struct lb_flow_source *lb_nat_flows_source(struct lb_nat_flows *f)
{
	return f ? &f->source : NULL;
}

int lb_nat_flows_start(struct lb_nat_flows *f, struct lb_flow_table *table,
		       struct lb_account *account)
{
	int err =
		lb_watch_add(account->loop, &f->ring, lb_nat_ring_fd(f->nat), EPOLLIN, nat_on_ring);

	if (err)
		return err;
	lb_nat_backends_set_apart(f->backends, false);
	f->table = table;
	f->account = account;
	/* The first clients may come before the first look. */
	(void)nat_give_entries(f);
	f->looked_ns = f->second_ns = f->busy_ns = nat_now_ns(f);
	f->lost = lb_nat_count(f->nat, LB_NAT_COUNT_LOST);
	f->conntrack.polls = false;
	lb_nat_conntrack_check(&f->conntrack);
	lb_timer_start(account->loop, &f->look, 0);
	return 0;
}

void lb_nat_flows_stop(struct lb_nat_flows *f)
{
	if (!f || !f->table)
		return;
	lb_nat_backends_set_apart(f->backends, true);
	lb_timer_stop(f->account->loop, &f->look);
	lb_timer_stop(f->account->loop, &f->poll);
	lb_loop_again_cancel(f->account->loop, &f->rest);
	lb_watch_remove(f->account->loop, &f->ring);
	f->table = NULL;
}

int lb_nat_flows_new(struct lb_nat_flows **ret, struct lb_nat *nat,
		     struct lb_nat_backends *backends, struct lb_grafts *grafts)
{
	struct lb_nat_flows *f = calloc(1, sizeof(*f));

	if (!f)
		return -ENOMEM;
	f->nat = nat;
	f->backends = backends;
	f->grafts = grafts;
	f->source = (struct lb_flow_source){nat_offer,     nat_prompt,      nat_half_open,
					    nat_has_flows, nat_count_ended, lb_nat_is_adopted(nat)};
	f->ring.fd = -1;
	lb_timer_init(&f->poll, nat_on_poll);
	lb_timer_init(&f->look, nat_on_look);
	f->timeouts.nat = nat;
	f->timeouts.table = grafts->table;
	f->conntrack.nat = nat;
	f->conntrack.table = grafts->table;
	*ret = f;
	return 0;
}

void lb_nat_flows_free(struct lb_nat_flows **flows)
{
	free(LB_TAKE_PTR(*flows));
}
