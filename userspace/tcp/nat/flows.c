/* SPDX-License-Identifier: MIT */
/*
 * See flows.h. ring.c reads what the program reports, and source.c gives flows to the flow table.
 * This file does what is due at regular times: the looks.
 */
#include "tcp/nat/flows.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/plural.h"
#include "tcp/nat/handle.h"

/* Most entries that are given to the program at a time: each takes a system call. */
#define GIVE_MAX 4096u
/* So many slices hold a full ring of the shortest records. */
#define RING_SLICES (LB_NAT_RING_BYTES / sizeof(struct lb_nat_notice) / LB_RECORDS_SLICE + 1)
/* Least time between two warnings of lost records. */
#define LOSSES_NS (60 * NAT_SECOND_NS)
/* Ports are claimed for so long after a backend had an old connection on one of them. */
#define STALE_NS (600 * NAT_SECOND_NS)
/* A flow begins at most so long after the program has read its routes. */
#define ROUTED_NS (NAT_SECOND_NS / 10)

/* Whether <s> does what is needed once for all shards. */
static bool nat_is_first(const struct lb_nat_shard *s)
{
	return !s->shard.index;
}

/* --- counters: the first shard ---------------------------------------------------------------- */

static void nat_count_failures(struct lb_nat_shard *s)
{
	lb_nat_backends_for_each_marked (i, s->flows->backends)
		lb_nat_backends_count_failures(s->flows->backends, s->account, i);
}

/* The program keeps no peaks, so each look takes a sample of every backend's connections. */
static void nat_note_peaks(const struct lb_nat_flows *f)
{
	lb_nat_backends_for_each_marked (i, f->backends) {
		const struct lb_graft_owner *owner;

		if (!__atomic_load_n(&lb_nat_backend(f->nat, i)->flows, __ATOMIC_RELAXED))
			continue;
		owner = lb_nat_backends_owner(f->backends, i);
		if (owner)
			lb_backend_note_peak(owner->backend);
	}
}

static void nat_report_losses(struct lb_nat_shard *s)
{
	struct lb_nat_flows *f = s->flows;
	uint64_t lost = lb_nat_count(f->nat, LB_NAT_COUNT_LOST);

	if (lost <= f->lost)
		return;
	lb_warn("nat: %s missing from the access log and the counters: connections ended faster "
		"than the workers could record them",
		LB_COUNTED(lost - f->lost, "connection"));
	f->lost = lost;
	f->warn_ns = nat_now_ns(s) + LOSSES_NS;
}

bool lb_nat_shard_count_ended(struct lb_flow_source *source, uint32_t *slices)
{
	struct lb_nat_shard *s = lb_container_of(source, struct lb_nat_shard, source);

	if (!s->reads)
		return false;
	if (!*slices && nat_is_first(s))
		nat_count_failures(s);
	return lb_nat_ring_read(s) && ++*slices < RING_SLICES;
}

void lb_nat_shard_read(struct lb_nat_shard *s)
{
	uint32_t slices = 0;

	if (!s || !s->table)
		return;
	while (lb_nat_shard_count_ended(&s->source, &slices))
		;
	if (nat_is_first(s))
		nat_report_losses(s);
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
static bool nat_give_entries(struct lb_nat_shard *s)
{
	struct lb_nat_flows *f = s->flows;
	uint64_t dry_ns = __atomic_load_n(&lb_nat_config(f->nat)->dry_ns, __ATOMIC_RELAXED);
	uint32_t kept = lb_graft_table_entries_made(f->grafts->table) / 8, count = 0, unused;

	if (dry_ns && dry_ns + NAT_SECOND_NS > nat_now_ns(s))
		kept = 0;
	lb_grafts_provide(f->grafts);
	unused = lb_grafts_count_unused(f->grafts);
	while (unused-- > kept && count++ < GIVE_MAX)
		if (!nat_give_one(f))
			return false;
	return count > GIVE_MAX;
}

/*
 * Lets the program look at the entries whose turn has come: at each entry once a second. Any CPU
 * may free any entry, so the shards split the table evenly, and each needs one system call.
 */
static void nat_sweep_entries(struct lb_nat_shard *s, uint64_t passed_ns)
{
	uint64_t made = lb_graft_table_entries_made(s->flows->grafts->table);
	uint32_t first = (uint32_t)(made * s->shard.index / s->shard.count);
	uint32_t share = (uint32_t)(made * (s->shard.index + 1) / s->shard.count) - first;
	uint32_t count = (uint32_t)MIN(share * passed_ns / NAT_SECOND_NS + 1, share - s->swept);

	if (!share)
		return;
	(void)lb_nat_sweep(s->flows->nat, first + s->swept, count);
	s->swept = (s->swept + count) % share;
}

/* --- looks ------------------------------------------------------------------------------------ */

/* The first shard, once a second. */
static void nat_look_at_backends(struct lb_nat_shard *s)
{
	if (nat_now_ns(s) >= s->flows->warn_ns)
		nat_report_losses(s);
	/* The program may have refused a client for a moment in which a slot was free. */
	lb_nat_ring_serve_queues(s);
	if (lb_nat_backends_age(s->flows->backends, nat_now_ns(s)))
		nat_note_time(s, &s->flows->busy_ns);
}

/* Most entries are free some seconds after their flows have ended. */
static bool nat_has_entries_to_free(const struct lb_nat_shard *s)
{
	return nat_is_recent(s, &s->flows->busy_ns, LB_NAT_REST_S * NAT_SECOND_NS) ||
	       nat_is_recent(s, &s->flows->record_ns, LB_NAT_REST_S * NAT_SECOND_NS);
}

/* Whether a takeover may be due between two rare looks. A new flow wakes no worker. */
static bool nat_has_short_timeout(const struct lb_nat_flows *f)
{
	for (uint32_t i = 0; i < lb_nat_backends_rules(f->backends); i++) {
		const struct lb_nat_rule *rule = lb_nat_rule(f->nat, i);
		uint32_t ms = rule->silent_ms;

		if (rule->picks_count && ms && lb_nat_takeover_ms(ms) < NAT_IDLE_MS)
			return true;
	}
	return false;
}

static uint64_t nat_look_ms(const struct lb_nat_shard *s)
{
	if (s->timeouts.count)
		return NAT_BUSY_MS;
	if (!nat_is_recent(s, &s->flows->crowd_ns, NAT_SECOND_NS))
		return lb_rotation_has_turn(&s->seat) && nat_has_short_timeout(s->flows)
			       ? NAT_BUSY_MS
			       : NAT_IDLE_MS;
	if (nat_is_first(s) || lb_rotation_has_turn(&s->seat))
		return NAT_BUSY_MS;
	/* The others only sweep, and each has that much less to sweep. */
	return MIN(NAT_BUSY_MS * s->shard.count, NAT_IDLE_MS);
}

static bool nat_has_marks(const struct lb_nat_flows *f)
{
	return lb_nat_backends_next_marked(f->backends, 0) < LB_NAT_BACKENDS_MAX;
}

bool lb_nat_flows_doze(const struct lb_nat_flows *f)
{
	return __atomic_load_n(&lb_nat_terms(f->nat)->dozes, __ATOMIC_SEQ_CST);
}

void lb_nat_flows_wake(struct lb_nat_flows *f)
{
	__atomic_store_n(&lb_nat_terms(f->nat)->dozes, 0, __ATOMIC_SEQ_CST);
	for (size_t i = 0; i < LB_ARRAY_SIZE(f->shards); i++)
		lb_doze_wake(&f->shards[i].doze);
	lb_grafts_wake(f->grafts);
}

/* The first shard decides for all. True: <s> dozes now. */
static bool nat_doze(struct lb_nat_shard *s)
{
	struct lb_nat_flows *f = s->flows;

	if (s->timeouts.count)
		return false;
	if (nat_is_first(s) && !nat_has_entries_to_free(s) && !nat_has_marks(f))
		__atomic_store_n(&lb_nat_terms(f->nat)->dozes, 1, __ATOMIC_SEQ_CST);
	if (!lb_nat_flows_doze(f))
		return false;
	lb_doze_begin(&s->doze, s->account->loop, &s->look);
	if (!lb_nat_flows_doze(f) || nat_has_marks(f) || nat_has_entries_to_free(s))
		lb_nat_flows_wake(f);
	return true;
}

static void nat_on_look(struct lb_timer *t)
{
	struct lb_nat_shard *s = lb_container_of(t, struct lb_nat_shard, look);
	uint64_t now = nat_now_ns(s);
	bool giving;

	if (nat_is_first(s)) {
		nat_count_failures(s);
		nat_note_peaks(s->flows);
	}
	lb_nat_ring_look(s);
	if (now - s->second_ns >= NAT_SECOND_NS) {
		s->second_ns = now;
		s->prompts = 0;
		if (nat_is_first(s))
			nat_look_at_backends(s);
	}
	lb_nat_timeouts_check(&s->timeouts, now);
	giving = nat_is_first(s) && nat_give_entries(s);
	/* Entries that wait for a last acknowledgement take minutes. */
	nat_sweep_entries(s, (now - s->looked_ns) / (nat_has_entries_to_free(s) ? 1 : 30));
	s->looked_ns = now;
	if (giving || !nat_doze(s))
		lb_timer_start(s->account->loop, t, giving ? NAT_BUSY_MS : nat_look_ms(s));
}

/* --- the host --------------------------------------------------------------------------------- */

void lb_nat_flows_note_routes(struct lb_nat_flows *f, uint32_t routings)
{
	if (f->routed_ns && f->routings == routings)
		return;
	__atomic_store_n(&f->routed_ns, lb_clock_ns() + ROUTED_NS, __ATOMIC_RELAXED);
	__atomic_store_n(&f->routings, routings, __ATOMIC_RELEASE);
}

/*
 * Whether backends have lately answered for connections that we do not know, as after a crash of
 * this host. Our stack resets those only if the firewall lets their packets in, for a claim.
 */
static bool nat_meets_old_connections(struct lb_nat_flows *f)
{
	uint64_t stale = lb_nat_count(f->nat, LB_NAT_COUNT_STALE);

	if (stale != f->stale)
		f->stale_until_ns = lb_clock_ns() + STALE_NS;
	f->stale = stale;
	return lb_clock_ns() < f->stale_until_ns;
}

void lb_nat_flows_note_masquerading(struct lb_nat_flows *f, bool possible)
{
	bool needed = nat_meets_old_connections(f) || possible;

	if (__atomic_exchange_n(&f->grafts->spares_ports, !needed, __ATOMIC_SEQ_CST) && needed)
		lb_nat_void_leases(f->nat);
}

void lb_nat_flows_check(struct lb_nat_flows *f)
{
	if (!lb_nat_flows_doze(f))
		return;
	lb_nat_ring_follow_conntrack(f);
	/* A backend has been removed. */
	if (nat_has_marks(f))
		lb_nat_flows_wake(f);
}

struct lb_nat_claims *lb_nat_flows_claims(struct lb_nat_flows *f)
{
	return &f->claims;
}

/* --- start and stop --------------------------------------------------------------------------- */

struct lb_nat_shard *lb_nat_flows_shard(struct lb_nat_flows *f, struct lb_shard shard,
					struct lb_account *account, lb_nat_admit_fn admit)
{
	struct lb_nat_shard *s;

	if (!f)
		return NULL;
	s = &f->shards[shard.index];
	s->flows = f;
	s->shard = shard;
	s->account = account;
	s->admit = admit;
	lb_timer_init(&s->look, nat_on_look);
	lb_nat_ring_init(s);
	lb_nat_source_init(s);
	return s;
}

struct lb_flow_source *lb_nat_shard_source(struct lb_nat_shard *s)
{
	return s ? &s->source : NULL;
}

/* Adds <shards> to those that run, and returns the sum. The backends are ours while any runs. */
static uint32_t nat_count_running(struct lb_nat_flows *f, int shards)
{
	uint32_t running;

	pthread_mutex_lock(&f->lock);
	running = f->running += (uint32_t)shards;
	if (running == (shards > 0))
		lb_nat_backends_set_apart(f->backends, !running);
	pthread_mutex_unlock(&f->lock);
	return running;
}

void lb_nat_shard_start(struct lb_nat_shard *s, struct lb_flow_table *table)
{
	struct lb_nat_flows *f = s->flows;

	s->table = table;
	/* The free entries are known now, and the first clients may come before the first look. */
	if (nat_count_running(f, 1) == s->shard.count)
		(void)nat_give_entries(s);
	s->looked_ns = s->second_ns = nat_now_ns(s);
	if (lb_nat_is_adopted(f->nat))
		nat_note_time(s, &f->busy_ns);
	if (nat_is_first(s))
		f->lost = lb_nat_count(f->nat, LB_NAT_COUNT_LOST);
	lb_timer_start(s->account->loop, &s->look, 0);
}

void lb_nat_shard_serve(struct lb_nat_shard *s)
{
	if (s && s->table)
		lb_nat_ring_start(s);
}

void lb_nat_shard_stop(struct lb_nat_shard *s)
{
	if (!s || !s->table)
		return;
	(void)nat_count_running(s->flows, -1);
	lb_doze_end(&s->doze);
	lb_timer_stop(s->account->loop, &s->look);
	lb_nat_ring_stop(s);
	s->table = NULL;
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
	pthread_mutex_init(&f->lock, NULL);
	lb_nat_claims_init(&f->claims, nat, grafts);
	*ret = f;
	return 0;
}

void lb_nat_flows_free(struct lb_nat_flows **flows)
{
	struct lb_nat_flows *f = LB_TAKE_PTR(*flows);

	if (!f)
		return;
	lb_nat_claims_fini(&f->claims);
	pthread_mutex_destroy(&f->lock);
	free(f);
}
