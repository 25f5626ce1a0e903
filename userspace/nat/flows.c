/* SPDX-License-Identifier: MIT */
/*
 * See nat_flows.h. An entry of lb_nat_backends is in one of these states. Only worker 0 frees an
 * entry, so it reads the owner of one without a lock.
 *
 *	FREE ----add---> OWNED --remove--> LEFT --no flow and no record for REST_S--> FREE
 *	                  ^ ^------add------+
 *	EARLIER ---add----+
 *	      +--no flow and no record for REST_S--> FREE
 *
 * An EARLIER entry is that of an earlier daemon, and may have flows.
 */
#include "nat/flows.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include "balance/select.h"
#include "base/cleanup.h"
#include "base/hash.h"
#include "flowtable/away.h"
#include "flowtable/check/keepalive.h"
#include "flowtable/limits.h"
#include "flowtable/table.h"
#include "nat/conntrack.h"
#include "nat/record.h"
#include "nat/timeouts.h"

/* Time between two looks at the ring, while flows end and while none does. */
#define BUSY_MS 20u
#define IDLE_MS 125u
/*
 * After its last flow an entry rests for so long. A flow that was reset gives up its place at once,
 * and is recorded up to two seconds later.
 */
#define REST_S 5u
/* Most pairs that are given to the program at a time: each takes a system call. */
#define GIVE_MAX 4096u
/* Most clients that are prompted in a second: forged SYNs must not keep worker 0 busy. */
#define PROMPTS_MAX 256u
/* Entries are found by a hash of rule and address, in one of so many chains. */
#define CHAINS 16384u

#define SECOND_NS 1000000000ull

enum nat_state { NAT_FREE, NAT_EARLIER, NAT_OWNED, NAT_LEFT };

struct nat_entry {
	/* Its rule and its backend, which is held. Both are set in OWNED and LEFT, and stay. */
	struct lb_graft_owner owner;
	uint32_t state;     /* atomic: enum nat_state */
	uint32_t rule_hash; /* hash of the rule's name, also of an earlier daemon's rule */
	uint32_t chain;     /* under the lock: nat_chain_of() */
	uint32_t next;      /* under the lock: 1 + the next entry of its chain; 0: none */
	/* Worker 0. */
	uint32_t failed[LB_NAT_FAILURE_MAX_]; /* how much of lb_nat_backend.failed is counted */
	uint64_t begun;                       /* lb_nat_backend.begun at the last look */
	uint32_t rest_s;                      /* seconds without a flow and a record */
};

struct lb_nat_flows {
	struct lb_nat *nat;
	struct lb_grafts *grafts;
	pthread_mutex_t lock; /* for changes of <state>; taken before the locks of pools */
	uint32_t used;        /* atomic: entries from here on were never in use */
	bool apart;           /* another daemon has the path; changes under <lock>, atomic */
	uint32_t first_free;  /* under <lock>: no entry before it is free */
	/* Under <lock>: 1 + the first entry of each chain. All but free entries are in one. */
	uint32_t chains[CHAINS];
	/* Worker 0. */
	struct lb_flow_source source;
	struct lb_flow_table *table; /* NULL: stopped */
	struct lb_account *account;
	struct lb_timer look, poll;
	struct lb_watch ring;
	struct lb_nat_timeouts timeouts;
	struct lb_nat_conntrack conntrack;
	uint64_t looked_ns, second_ns;
	uint64_t record_ns;        /* when a flow last ended */
	uint64_t busy_ns;          /* when there was last a flow, or the end of one */
	uint32_t prompts;          /* since <second_ns> */
	uint32_t swept;            /* the next pair for lb_nat_sweep() */
	struct lb_select *waiting; /* clients wait there, and a flow has ended */
	struct nat_entry entries[LB_NAT_BACKENDS_MAX]; /* unused pages are never touched */
};

static uint64_t nat_now_ns(const struct lb_nat_flows *f)
{
	return lb_loop_now_ns(f->account->loop);
}

static uint32_t nat_state_of(const struct nat_entry *e)
{
	return __atomic_load_n(&e->state, __ATOMIC_ACQUIRE);
}

static uint32_t nat_count_used(const struct lb_nat_flows *f)
{
	return __atomic_load_n(&f->used, __ATOMIC_ACQUIRE);
}

static uint32_t nat_flows_of(const struct lb_nat_flows *f, uint32_t index)
{
	return __atomic_load_n(&lb_nat_backend(f->nat, index)->flows, __ATOMIC_RELAXED);
}

/* --- backends --------------------------------------------------------------------------------- */

static bool nat_is_at(const struct lb_nat_backend *shared, const struct lb_addr *addr)
{
	if (shared->ipv6 != (addr->sa.sa_family == AF_INET6) ||
	    ntohs(shared->port) != lb_addr_port(addr))
		return false;
	if (shared->ipv6)
		return !memcmp(shared->addr, &addr->in6.sin6_addr, 16);
	return shared->addr[0] == addr->in4.sin_addr.s_addr;
}

static void nat_set_addr(struct lb_nat_backend *shared, const struct lb_addr *addr)
{
	shared->ipv6 = addr->sa.sa_family == AF_INET6;
	shared->port = htons(lb_addr_port(addr));
	if (shared->ipv6)
		memcpy(shared->addr, &addr->in6.sin6_addr, 16);
	else
		shared->addr[0] = addr->in4.sin_addr.s_addr;
}

static bool nat_has_backend(const struct nat_entry *e)
{
	uint32_t state = nat_state_of(e);

	return state == NAT_OWNED || state == NAT_LEFT;
}

static uint32_t nat_chain_of(uint32_t rule_hash, const struct lb_nat_backend *at)
{
	uint64_t addr = lb_hash(at->addr, at->ipv6 ? sizeof(at->addr) : sizeof(at->addr[0]));

	return lb_hash_mix(addr ^ ((uint64_t)rule_hash << 16 | at->port)) % CHAINS;
}

/* The next three functions need the lock. */

static void nat_link_entry(struct lb_nat_flows *f, uint32_t index, uint32_t chain)
{
	f->entries[index].chain = chain;
	f->entries[index].next = f->chains[chain];
	f->chains[chain] = index + 1;
}

static void nat_unlink_entry(struct lb_nat_flows *f, uint32_t index)
{
	uint32_t *link = &f->chains[f->entries[index].chain];

	while (*link != index + 1)
		link = &f->entries[*link - 1].next;
	*link = f->entries[index].next;
}

/* Finds the entry for <b>: its own, that of an earlier daemon, or else a free one. */
static int nat_find_entry(struct lb_nat_flows *f, uint32_t rule_hash, const struct lb_backend *b,
			  uint32_t *index)
{
	struct lb_nat_backend at = {};
	uint32_t chain;
	int err;

	nat_set_addr(&at, &b->addr);
	chain = nat_chain_of(rule_hash, &at);
	for (uint32_t link = f->chains[chain]; link; link = f->entries[link - 1].next) {
		const struct nat_entry *e = &f->entries[link - 1];

		*index = link - 1;
		if (nat_has_backend(e)
			    ? e->owner.backend == b
			    : e->rule_hash == rule_hash &&
				      nat_is_at(lb_nat_backend(f->nat, *index), &b->addr))
			return 0;
	}
	while (f->first_free < f->used && nat_state_of(&f->entries[f->first_free]) != NAT_FREE)
		f->first_free++;
	*index = f->first_free;
	err = lb_nat_make_backend(f->nat, *index);
	if (!err)
		nat_link_entry(f, *index, chain);
	return err;
}

/* Makes the entry that of its owner, for the program too. The caller holds the lock. */
static void nat_share_entry(struct lb_nat_flows *f, uint32_t index)
{
	struct lb_nat_backend *shared = lb_nat_backend(f->nat, index);
	const struct lb_graft_owner *owner = &f->entries[index].owner;

	nat_set_addr(shared, &owner->backend->addr);
	shared->rule = owner->rule->index;
	shared->id = owner->backend->id;
	shared->in_use = 1;
	lb_select_set_nat(owner->rule->select, owner->backend, shared);
}

static void nat_fill_entry(struct lb_nat_flows *f, uint32_t index, const struct lb_rule *rule,
			   struct lb_backend *b, uint32_t rule_hash)
{
	struct lb_nat_backend *shared = lb_nat_backend(f->nat, index);
	struct nat_entry *e = &f->entries[index];

	/* A free entry keeps its cursor, so that its last ports rest before they are used again. */
	if (nat_state_of(e) == NAT_FREE) {
		shared->flows = shared->half = 0;
		shared->begun = 0;
	}
	*lb_nat_lease(f->nat, index) = (struct lb_nat_lease){};
	/* In new tables: the backend may still have connections on the ports of an earlier run. */
	if (!shared->cursor &&
	    getrandom(&shared->cursor, sizeof(shared->cursor), GRND_NONBLOCK) < 0)
		shared->cursor = 0;
	e->owner = (struct lb_graft_owner){.rule = rule, .backend = lb_pool_hold(b)};
	e->rule_hash = rule_hash;
	memcpy(e->failed, shared->failed, sizeof(e->failed));
	e->rest_s = 0;
	if (!f->apart)
		nat_share_entry(f, index);
	if (index >= f->used)
		__atomic_store_n(&f->used, index + 1, __ATOMIC_RELEASE);
}

int lb_nat_flows_add_backend(struct lb_nat_flows *f, const struct lb_rule *rule,
			     struct lb_backend *b, uint32_t *index)
{
	uint32_t rule_hash = lb_flow_table_hash(rule->config->name), i;
	int err;

	pthread_mutex_lock(&f->lock);
	err = nat_find_entry(f, rule_hash, b, &i);
	if (!err) {
		if (!nat_has_backend(&f->entries[i]))
			nat_fill_entry(f, i, rule, b, rule_hash);
		__atomic_store_n(&f->entries[i].state, NAT_OWNED, __ATOMIC_RELEASE);
		*index = i;
	}
	pthread_mutex_unlock(&f->lock);
	return err;
}

void lb_nat_flows_remove_backend(struct lb_nat_flows *f, uint32_t index)
{
	pthread_mutex_lock(&f->lock);
	__atomic_store_n(&f->entries[index].state, NAT_LEFT, __ATOMIC_RELEASE);
	pthread_mutex_unlock(&f->lock);
}

/* The established flows of the entry <i> that only the program has. */
static uint32_t nat_count_entry(const struct lb_nat_flows *f, uint32_t i)
{
	const struct lb_nat_backend *shared = lb_nat_backend(f->nat, i);
	uint32_t half = __atomic_load_n(&shared->half, __ATOMIC_RELAXED);
	uint32_t flows = nat_flows_of(f, i);

	return shared->in_use && flows > half ? flows - half : 0;
}

uint64_t lb_nat_flows_count(const struct lb_nat_flows *f)
{
	uint64_t sum = 0;

	if (!f || __atomic_load_n(&f->apart, __ATOMIC_RELAXED))
		return 0;
	for (uint32_t i = 0; i < nat_count_used(f); i++)
		sum += nat_count_entry(f, i);
	return sum;
}

void lb_nat_flows_add_active(const struct lb_nat_flows *f, struct lb_counters *sums, size_t count)
{
	if (!f || __atomic_load_n(&f->apart, __ATOMIC_RELAXED))
		return;
	for (uint32_t i = 0; i < nat_count_used(f); i++) {
		uint32_t rule = lb_nat_backend(f->nat, i)->rule;

		if (rule < count)
			sums[rule].active += nat_count_entry(f, i);
	}
}

/* Makes the entry free, unless its backend has just been added again. */
static void nat_free_entry(struct lb_nat_flows *f, uint32_t index)
{
	struct lb_nat_backend *shared = lb_nat_backend(f->nat, index);
	struct nat_entry *e = &f->entries[index];
	struct lb_backend *b = NULL;

	pthread_mutex_lock(&f->lock);
	if (nat_state_of(e) != NAT_OWNED) {
		b = LB_TAKE_PTR(e->owner.backend);
		if (b)
			lb_select_set_nat(e->owner.rule->select, b, NULL);
		e->owner.rule = NULL;
		shared->source_count = 0;
		shared->in_use = 0;
		nat_unlink_entry(f, index);
		if (index < f->first_free)
			f->first_free = index;
		__atomic_store_n(&e->state, NAT_FREE, __ATOMIC_RELEASE);
	}
	pthread_mutex_unlock(&f->lock);
	lb_pool_put(&b);
}

/* --- flows that have ended -------------------------------------------------------------------- */

/* Lets clients look again that wait where nat_note_place() found a place. */
static void nat_serve_queue(struct lb_nat_flows *f)
{
	if (f->waiting)
		lb_select_look_again(f->waiting);
	f->waiting = NULL;
}

/* Clients wait for a backend of <sel>, and one may have a place. Many ends are served at once. */
static void nat_note_place(struct lb_nat_flows *f, struct lb_select *sel)
{
	if (f->waiting != sel)
		nat_serve_queue(f);
	f->waiting = sel;
}

static bool nat_is_queued(const struct lb_nat_flows *f, uint32_t rule)
{
	return __atomic_load_n(&lb_nat_rule(f->nat, rule)->queued, __ATOMIC_RELAXED);
}

static void nat_on_record(void *arg, const struct lb_nat_record *r)
{
	struct lb_nat_flows *f = arg;
	struct nat_entry *e;

	if (r->backend >= LB_NAT_BACKENDS_MAX || r->rule >= LB_NAT_RULES_MAX)
		return;
	e = &f->entries[r->backend];
	e->rest_s = 0;
	f->record_ns = nat_now_ns(f);
	if (r->end == LB_NAT_END_OPENING) {
		lb_nat_timeouts_add(&f->timeouts, r->entry);
		return;
	}
	if (!nat_has_backend(e) && r->end == LB_NAT_END_SLOT)
		return;
	if (!nat_has_backend(e)) {
		const struct lb_graft_owner lost = {
			.rule = lb_flow_table_find_rule(f->table, r->rule_hash)};

		lb_nat_account_end(f->account, f->nat, &lost, r);
		return;
	}
	if (r->end != LB_NAT_END_SLOT)
		lb_nat_account_end(f->account, f->nat, &e->owner, r);
	if (nat_is_queued(f, r->rule))
		nat_note_place(f, e->owner.rule->select);
}

/* Counts the failed tries at a backend since the last call. */
static void nat_count_failures(struct lb_nat_flows *f, uint32_t index)
{
	const struct lb_nat_backend *shared = lb_nat_backend(f->nat, index);
	struct nat_entry *e = &f->entries[index];

	for (enum lb_nat_failure how = 0; how < LB_NAT_FAILURE_MAX_; how++) {
		uint32_t now = __atomic_load_n(&shared->failed[how], __ATOMIC_RELAXED);
		uint32_t count = now - e->failed[how];

		e->failed[how] = now;
		if (count && nat_has_backend(e))
			lb_nat_account_failed(f->account, &e->owner, how, count);
	}
}

static void nat_on_notice(void *arg, const struct lb_nat_notice *n)
{
	struct lb_nat_flows *f = arg;

	lb_nat_conntrack_notice(&f->conntrack, n);
}

static void nat_read_ring(struct lb_nat_flows *f)
{
	lb_nat_consume(f->nat, &(struct lb_nat_reader){nat_on_record, nat_on_notice, f});
	lb_nat_conntrack_flush(&f->conntrack);
	nat_serve_queue(f);
}

void lb_nat_flows_read(struct lb_nat_flows *f)
{
	if (!f || !f->table)
		return;
	for (uint32_t i = 0; i < nat_count_used(f); i++)
		nat_count_failures(f, i);
	nat_read_ring(f);
}

static void nat_on_poll(struct lb_timer *t)
{
	struct lb_nat_flows *f = lb_container_of(t, struct lb_nat_flows, poll);

	nat_read_ring(f);
	if (!t->armed && lb_nat_conntrack_polls(&f->conntrack))
		lb_timer_start(f->account->loop, t, LB_NAT_POLL_MS);
}

static void nat_on_ring(struct lb_watch *w, uint32_t events)
{
	nat_on_poll(&lb_container_of(w, struct lb_nat_flows, ring)->poll);
}

/* --- flows that go on ------------------------------------------------------------------------- */

static struct lb_nat_flows *nat_of(struct lb_flow_source *s)
{
	return lb_container_of(s, struct lb_nat_flows, source);
}

static bool nat_has_flows(struct lb_flow_source *s)
{
	const struct lb_nat_flows *f = nat_of(s);

	for (uint32_t i = 0; f->table && i < nat_count_used(f); i++)
		if (nat_flows_of(f, i))
			return true;
	return false;
}

static void nat_count_in(struct lb_nat_flows *f, uint32_t pair, uint32_t backend)
{
	const struct nat_entry *e = &f->entries[backend % LB_NAT_BACKENDS_MAX];

	if (nat_has_backend(e))
		lb_graft_count_in(f->table, pair, e->owner.rule, e->owner.backend);
	else
		lb_graft_count_adopt(f->table, pair);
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
 * Gives the flow of <pair> to the flow table if the program has it, both peers have completed their
 * handshakes, and it is at least <age_ns> old. True when the flow table has it now.
 */
static bool nat_take(struct lb_nat_flows *f, uint32_t pair, uint64_t age_ns)
{
	struct lb_graft *g;
	struct lb_nat_side *side;
	uint64_t accept_ns;

	if (!f->table)
		return false;
	g = lb_graft_table_entry(f->grafts->table, pair);
	if (g->owner != LB_GRAFT_BY_PROGRAM)
		return false;
	side = lb_nat_side(f->nat, pair);
	accept_ns = g->accept_ns;
	if (!nat_has_flow(g, side) || nat_now_ns(f) < accept_ns + age_ns)
		return false;
	/* The limits must not miss the flow for a moment, so they count it twice for one. */
	nat_count_in(f, pair, side->backend);
	if (!nat_claim(g, side)) {
		lb_graft_count_out(f->table, pair);
		return false;
	}
	/* While this thread was not running, the pair may have got another flow. */
	if (g->accept_ns != accept_ns) {
		lb_graft_count_out(f->table, pair);
		nat_count_in(f, pair, side->backend);
	}
	__atomic_fetch_sub(&lb_nat_backend(f->nat, side->backend)->flows, 1, __ATOMIC_SEQ_CST);
	__atomic_fetch_or(&g->leg[LB_LEG_CLIENT].flags, LB_GRAFT_BEGAN_AS_NAT, __ATOMIC_RELAXED);
	lb_nat_account_begin(f->account, lb_grafts_owner(f->grafts, pair), g);
	lb_nat_account_tries(f->nat, &side->failed,
			     &lb_grafts_owner(f->grafts, pair)->failed_tries);
	f->grafts->told_s[pair] = 0;
	return true;
}

static void nat_offer(struct lb_flow_source *s, uint32_t pair, uint64_t min_age_ns)
{
	(void)nat_take(nat_of(s), pair, min_age_ns);
}

/*
 * Lets the client repeat its ACK, if its handshake is not complete for some time. A listener
 * repeats its SYN-ACK when the client's ACK is lost. A backend that has sent a SYN
 * cookie does not, and a client that waits for the server's first words would wait for ever.
 */
static bool nat_prompt(struct lb_flow_source *s, uint32_t pair)
{
	struct lb_nat_flows *f = nat_of(s);
	const struct lb_graft *g;
	struct lb_graft plain;

	if (!f->table || f->prompts == PROMPTS_MAX)
		return false;
	g = lb_graft_table_entry(f->grafts->table, pair);
	if (g->owner != LB_GRAFT_BY_PROGRAM || g->stage != LB_GRAFT_FULL ||
	    !(__atomic_load_n(&lb_nat_side(f->nat, pair)->live, __ATOMIC_ACQUIRE) & LB_NAT_HALF))
		return false;
	/* In the second, fourth, sixth .. second after the SYN. */
	if (nat_now_ns(f) < g->accept_ns || (nat_now_ns(f) - g->accept_ns) / SECOND_NS % 2 == 0)
		return false;
	/* The client has to echo the backend's timestamp: a cookie keeps its options there. */
	plain = *g;
	plain.leg[LB_LEG_BACKEND].fixed &= LB_GRAFT_IPV6;
	f->prompts++;
	return !lb_graft_probe_peer(&plain, LB_LEG_CLIENT);
}

/* Keeps the place of a flow whose backend has not accepted yet. */
static void nat_keep_place(struct lb_nat_flows *f, uint32_t pair)
{
	const struct lb_nat_side *side = lb_nat_side(f->nat, pair);
	const struct lb_graft_owner *owner;

	if (lb_graft_table_entry(f->grafts->table, pair)->owner != LB_GRAFT_BY_PROGRAM ||
	    !(__atomic_load_n(&side->live, __ATOMIC_ACQUIRE) & LB_NAT_SLOT) ||
	    !nat_has_backend(&f->entries[side->backend % LB_NAT_BACKENDS_MAX]))
		return;
	owner = &f->entries[side->backend % LB_NAT_BACKENDS_MAX].owner;
	lb_select_adopt(owner->rule->select, owner->backend);
	lb_flows_away_add(f->grafts->away, pair, owner->rule, owner->backend, NULL);
}

void lb_nat_flows_lend(struct lb_nat_flows *f)
{
	for (uint32_t i = 0; f && f->table && i < lb_graft_table_entries(f->grafts->table); i++)
		if (!nat_take(f, i, 0))
			nat_keep_place(f, i);
}

/* --- pairs ------------------------------------------------------------------------------------ */

/* Gives the program one more pair. False: there is none, or the program can hold no more. */
static bool nat_give_one(struct lb_nat_flows *f)
{
	struct lb_graft *g;
	uint32_t pair;

	if (lb_grafts_get(f->grafts, &pair))
		return false;
	g = lb_graft_table_entry(f->grafts->table, pair);
	__atomic_store_n(&g->owner, LB_GRAFT_BY_PROGRAM, __ATOMIC_SEQ_CST);
	if (lb_nat_give(f->nat, pair)) {
		lb_grafts_put(f->grafts, pair);
		return false;
	}
	return true;
}

/*
 * Gives the program the free pairs. The daemon keeps an eighth of the table for its own flows,
 * until the program runs short; it takes pairs back when it runs short itself (lb_grafts_get()).
 * True when more pairs can be given at once.
 */
static bool nat_give_pairs(struct lb_nat_flows *f)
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

/* Lets the program look at the pairs whose turn has come: at each pair once a second. */
static void nat_sweep_pairs(struct lb_nat_flows *f, uint64_t passed_ns)
{
	uint32_t pairs = lb_graft_table_entries(f->grafts->table);
	uint64_t count = pairs * passed_ns / SECOND_NS + 1;

	if (count > pairs - f->swept)
		count = pairs - f->swept;
	(void)lb_nat_sweep(f->nat, f->swept, (uint32_t)count);
	f->swept = (f->swept + (uint32_t)count) % pairs;
}

/* --- looks ------------------------------------------------------------------------------------ */

/*
 * Whether the entry has had a connection since the last look. One that was reset at once is in no
 * other number, and is recorded only when its pair is swept.
 */
static bool nat_was_used(struct lb_nat_flows *f, uint32_t index)
{
	uint64_t begun = __atomic_load_n(&lb_nat_backend(f->nat, index)->begun, __ATOMIC_RELAXED);
	bool used = begun != f->entries[index].begun;

	f->entries[index].begun = begun;
	return used || nat_flows_of(f, index);
}

/* Looks at an entry once a second. */
static void nat_look_at_entry(struct lb_nat_flows *f, uint32_t index)
{
	struct nat_entry *e = &f->entries[index];
	uint32_t state = nat_state_of(e);

	if (state == NAT_FREE)
		return;
	/* The program may have refused a client for a moment in which a place was free. */
	if (nat_has_backend(e) && nat_is_queued(f, e->owner.rule->index))
		nat_note_place(f, e->owner.rule->select);
	if (nat_was_used(f, index))
		f->busy_ns = nat_now_ns(f);
	if (state == NAT_OWNED || nat_flows_of(f, index))
		e->rest_s = 0;
	else if (++e->rest_s > REST_S)
		nat_free_entry(f, index);
}

static void nat_on_look(struct lb_timer *t)
{
	struct lb_nat_flows *f = lb_container_of(t, struct lb_nat_flows, look);
	uint64_t now = nat_now_ns(f);
	bool busy;

	lb_nat_flows_read(f);
	if (now - f->second_ns >= SECOND_NS) {
		f->second_ns = now;
		f->prompts = 0;
		for (uint32_t i = 0; i < nat_count_used(f); i++)
			nat_look_at_entry(f, i);
		nat_serve_queue(f);
	}
	if (f->record_ns > f->busy_ns)
		f->busy_ns = f->record_ns;
	lb_nat_timeouts_look(&f->timeouts, now);
	lb_nat_conntrack_look(&f->conntrack);
	busy = nat_give_pairs(f) || f->timeouts.count || now - f->record_ns < SECOND_NS;
	/* Most pairs are free some seconds after their flows have ended. Those that wait for a last
	 * acknowledgement take minutes. */
	nat_sweep_pairs(f, (now - f->looked_ns) / (now - f->busy_ns < REST_S * SECOND_NS ? 1 : 30));
	f->looked_ns = now;
	lb_timer_start(f->account->loop, t, busy ? BUSY_MS : IDLE_MS);
}

/* --- start and stop --------------------------------------------------------------------------- */

/* Finds the entries that another daemon has left. */
static void nat_find_earlier(struct lb_nat_flows *f)
{
	uint32_t count = lb_nat_find_backends(f->nat);

	for (uint32_t i = 0; i < count; i++) {
		const struct lb_nat_backend *shared = lb_nat_backend(f->nat, i);
		struct nat_entry *e = &f->entries[i];

		if (!shared->in_use || shared->rule >= LB_NAT_RULES_MAX || nat_has_backend(e))
			continue;
		if (e->state == NAT_EARLIER)
			nat_unlink_entry(f, i);
		e->rule_hash = lb_nat_rule(f->nat, shared->rule)->name_hash;
		nat_link_entry(f, i, nat_chain_of(e->rule_hash, shared));
		memcpy(e->failed, shared->failed, sizeof(e->failed));
		e->state = NAT_EARLIER;
		if (i >= f->used)
			__atomic_store_n(&f->used, i + 1, __ATOMIC_RELEASE);
	}
}

/*
 * With <apart>, another daemon has the entries from now on, and changes them. Otherwise they are
 * ours again.
 */
static void nat_set_apart(struct lb_nat_flows *f, bool apart)
{
	pthread_mutex_lock(&f->lock);
	if (f->apart && !apart)
		nat_find_earlier(f);
	for (uint32_t i = 0; i < f->used && f->apart != apart; i++) {
		const struct lb_graft_owner *owner = &f->entries[i].owner;

		if (!nat_has_backend(&f->entries[i]))
			continue;
		if (apart)
			lb_select_set_nat(owner->rule->select, owner->backend, NULL);
		else
			nat_share_entry(f, i);
	}
	__atomic_store_n(&f->apart, apart, __ATOMIC_RELAXED);
	pthread_mutex_unlock(&f->lock);
}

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
	nat_set_apart(f, false);
	f->table = table;
	f->account = account;
	/* The first clients may come before the first look. */
	(void)nat_give_pairs(f);
	f->looked_ns = f->second_ns = f->busy_ns = nat_now_ns(f);
	f->conntrack.polls = false;
	lb_nat_conntrack_look(&f->conntrack);
	lb_timer_init(&f->poll, nat_on_poll);
	lb_timer_init(&f->look, nat_on_look);
	lb_timer_start(account->loop, &f->look, 0);
	return 0;
}

void lb_nat_flows_stop(struct lb_nat_flows *f)
{
	if (!f || !f->table)
		return;
	nat_set_apart(f, true);
	lb_timer_stop(f->account->loop, &f->look);
	lb_timer_stop(f->account->loop, &f->poll);
	lb_watch_remove(f->account->loop, &f->ring);
	f->table = NULL;
}

int lb_nat_flows_new(struct lb_nat_flows **ret, struct lb_nat *nat, struct lb_grafts *grafts)
{
	struct lb_nat_flows *f = calloc(1, sizeof(*f));

	if (!f)
		return -ENOMEM;
	pthread_mutex_init(&f->lock, NULL);
	f->nat = nat;
	f->grafts = grafts;
	f->source = (struct lb_flow_source){nat_offer, nat_prompt, nat_has_flows,
					    lb_nat_is_adopted(nat)};
	f->ring.fd = -1;
	f->timeouts.nat = nat;
	f->timeouts.table = grafts->table;
	f->conntrack.nat = nat;
	f->conntrack.table = grafts->table;
	nat_find_earlier(f);
	*ret = f;
	return 0;
}

void lb_nat_flows_free(struct lb_nat_flows **flows)
{
	struct lb_nat_flows *f = *flows;

	if (!f)
		return;
	*flows = NULL;
	for (uint32_t i = 0; i < f->used; i++) {
		struct nat_entry *e = &f->entries[i];

		if (!nat_has_backend(e))
			continue;
		if (!f->apart)
			lb_select_set_nat(e->owner.rule->select, e->owner.backend, NULL);
		lb_pool_put(&e->owner.backend);
	}
	pthread_mutex_destroy(&f->lock);
	free(f);
}
