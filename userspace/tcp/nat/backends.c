/* SPDX-License-Identifier: MIT */
/*
 * See backends.h. An entry of lb_nat_backends is in one of these states. Only worker 0 frees an
 * entry, so it reads the owner of one without a lock. Other workers hold <owners>.
 *
 *	FREE ----add---> OWNED --remove--> LEFT --no flow and no record for REST_S--> FREE
 *	                  ^ ^------add------+
 *	EARLIER ---add----+
 *	      +--no flow and no record for REST_S--> FREE
 *
 * An EARLIER entry is that of an earlier daemon, and may have flows.
 */
#include "tcp/nat/backends.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include "backend/balance/select.h"
#include "base/cleanup.h"
#include "base/hash.h"
#include "tcp/nat/record.h"
#include "tcp/nat/rule_limits.h"

/*
 * Entries are found in one of so many chains: ours by the id of their backend, which outlasts a
 * rename of the rule, and those of an earlier daemon by a hash of rule and address.
 */
#define CHAINS 16384u

#define SECOND_NS 1000000000ull

enum nat_state { NAT_FREE, NAT_EARLIER, NAT_OWNED, NAT_LEFT };

struct nat_entry {
	/* Its rule and its backend, which is held. Both are set in OWNED and LEFT, and stay. */
	struct lb_graft_owner owner;
	uint32_t state;     /* atomic: enum nat_state */
	uint32_t rule_hash; /* in EARLIER: hash of the rule's name */
	uint32_t chain;     /* under the lock: the chain that it is in */
	uint32_t next;      /* under the lock: 1 + the next entry of its chain; 0: none */
	/* Worker 0. */
	uint32_t failed[LB_NAT_FAILURE_MAX_]; /* how much of lb_nat_backend.failed is counted */
	uint64_t used_ns;                     /* atomic: see lb_nat_backends_used_ns() */
	uint32_t rest_s;                      /* atomic: seconds without a flow and a record */
};

struct lb_nat_backends {
	struct lb_nat *nat;
	/* Written to free entries; taken before <lock>. Busy readers must not starve a writer. */
	pthread_rwlock_t owners;
	pthread_mutex_t lock; /* for changes of <state>; taken before the locks of pools */
	uint32_t used;        /* atomic: entries from here on were never in use */
	uint32_t count, changes, rules; /* atomic; they change under <lock> */
	bool apart;          /* another daemon has the path; changes under <lock>, atomic */
	uint32_t first_free; /* under <lock>: no entry before it is free */
	/* Under <lock>: 1 + the first entry of each chain. All but free entries are in one. */
	uint32_t chains[CHAINS];
	struct lb_nat_rule_limits rule_limits;         /* under <lock> */
	struct nat_entry entries[LB_NAT_BACKENDS_MAX]; /* unused pages are never touched */
};

static uint32_t backends_state_of(const struct nat_entry *e)
{
	return __atomic_load_n(&e->state, __ATOMIC_ACQUIRE);
}

/* Whether the entry is yet to become free. */
static bool backends_is_leaving(const struct nat_entry *e)
{
	uint32_t state = __atomic_load_n(&e->state, __ATOMIC_SEQ_CST);

	return state == NAT_LEFT || state == NAT_EARLIER;
}

static void backends_watch(struct lb_nat_backends *all, uint32_t index)
{
	__atomic_compare_exchange_n(&lb_nat_terms(all->nat)->marked[index],
				    &(uint8_t){LB_NAT_UNMARKED}, LB_NAT_WATCHED, false,
				    __ATOMIC_SEQ_CST, __ATOMIC_SEQ_CST);
}

static uint32_t backends_flows_of(const struct lb_nat_backends *all, uint32_t index)
{
	return __atomic_load_n(&lb_nat_backend(all->nat, index)->flows, __ATOMIC_RELAXED);
}

static bool backends_is_at(const struct lb_nat_backend *shared, const struct lb_addr *addr)
{
	if (shared->ipv6 != (addr->sa.sa_family == AF_INET6) ||
	    ntohs(shared->port) != lb_addr_port(addr))
		return false;
	if (shared->ipv6)
		return !memcmp(shared->addr, &addr->in6.sin6_addr, 16);
	return shared->addr[0] == addr->in4.sin_addr.s_addr;
}

static void backends_set_addr(struct lb_nat_backend *shared, const struct lb_addr *addr)
{
	shared->ipv6 = addr->sa.sa_family == AF_INET6;
	shared->port = htons(lb_addr_port(addr));
	if (shared->ipv6)
		memcpy(shared->addr, &addr->in6.sin6_addr, 16);
	else
		shared->addr[0] = addr->in4.sin_addr.s_addr;
}

static bool backends_is_owned(const struct nat_entry *e)
{
	uint32_t state = backends_state_of(e);

	return state == NAT_OWNED || state == NAT_LEFT;
}

static uint32_t backends_chain_of(uint32_t rule_hash, const struct lb_nat_backend *at)
{
	uint64_t addr = lb_hash(at->addr, at->ipv6 ? sizeof(at->addr) : sizeof(at->addr[0]));

	return lb_hash_mix(addr ^ ((uint64_t)rule_hash << 16 | at->port)) % CHAINS;
}

/* The next five functions need the lock. */

static void backends_link_entry(struct lb_nat_backends *all, uint32_t index, uint32_t chain)
{
	all->entries[index].chain = chain;
	all->entries[index].next = all->chains[chain];
	all->chains[chain] = index + 1;
}

static void backends_unlink_entry(struct lb_nat_backends *all, uint32_t index)
{
	uint32_t *link = &all->chains[all->entries[index].chain];

	while (*link != index + 1)
		link = &all->entries[*link - 1].next;
	*link = all->entries[index].next;
}

/* Returns 1 + the entry of <b>; 0: it has none. */
static uint32_t backends_find_own(const struct lb_nat_backends *all, const struct lb_backend *b)
{
	uint32_t link = all->chains[b->id % CHAINS];

	while (link && all->entries[link - 1].owner.backend != b)
		link = all->entries[link - 1].next;
	return link;
}

/* Returns 1 + the entry that an earlier daemon had for <b> of <rule>; 0: it had none. */
static uint32_t backends_find_inherited(const struct lb_nat_backends *all,
					const struct lb_rule *rule, const struct lb_backend *b)
{
	uint32_t rule_hash = lb_hash_name(rule->former_name ?: rule->config->name), link;
	struct lb_nat_backend at = {};

	backends_set_addr(&at, &b->addr);
	for (link = all->chains[backends_chain_of(rule_hash, &at)]; link;) {
		const struct nat_entry *e = &all->entries[link - 1];

		if (!backends_is_owned(e) && e->rule_hash == rule_hash &&
		    backends_is_at(lb_nat_backend(all->nat, link - 1), &b->addr))
			break;
		link = e->next;
	}
	return link;
}

/* Finds the entry for <b>: its own, that of an earlier daemon, or else a free one. */
static int backends_find_entry(struct lb_nat_backends *all, const struct lb_rule *rule,
			       const struct lb_backend *b, uint32_t *index)
{
	uint32_t link = backends_find_own(all, b) ?: backends_find_inherited(all, rule, b);
	int err = 0;

	if (link) {
		*index = link - 1;
		backends_unlink_entry(all, *index);
	} else {
		while (all->first_free < all->used &&
		       backends_state_of(&all->entries[all->first_free]) != NAT_FREE)
			all->first_free++;
		*index = all->first_free;
		err = lb_nat_make_backend(all->nat, *index);
	}
	if (!err)
		backends_link_entry(all, *index, b->id % CHAINS);
	return err;
}

/* Makes the entry that of its owner, for the program too. The caller holds the lock. */
static void backends_share_entry(struct lb_nat_backends *all, uint32_t index)
{
	struct lb_nat_backend *shared = lb_nat_backend(all->nat, index);
	const struct lb_graft_owner *owner = &all->entries[index].owner;

	backends_set_addr(shared, &owner->backend->addr);
	shared->rule = owner->rule->index;
	shared->id = owner->backend->id;
	shared->in_use = 1;
	lb_select_set_nat(owner->rule->select, owner->backend, shared);
	lb_nat_rule_limits_add(&all->rule_limits, all->nat, owner->rule, index);
}

/* This daemon gives up all entries, one by one. The caller holds the lock. */
static void backends_unshare_entry(struct lb_nat_backends *all, uint32_t index)
{
	const struct lb_graft_owner *owner = &all->entries[index].owner;

	lb_select_set_nat(owner->rule->select, owner->backend, NULL);
	lb_nat_rule_limits_forget(&all->rule_limits, owner->rule);
}

static void backends_fill_entry(struct lb_nat_backends *all, uint32_t index,
				const struct lb_rule *rule, struct lb_backend *b)
{
	struct lb_nat_backend *shared = lb_nat_backend(all->nat, index);
	struct nat_entry *e = &all->entries[index];

	/* A free entry keeps its cursor, so that its last ports rest before they are used again. */
	if (backends_state_of(e) == NAT_FREE) {
		shared->flows = shared->half = 0;
		shared->begun = 0;
		__atomic_store_n(&e->used_ns, 0, __ATOMIC_RELAXED);
	}
	*lb_nat_lease(all->nat, index) = (struct lb_nat_lease){};
	/* In new tables: the backend may still have connections on the ports of an earlier run. */
	if (!shared->cursor &&
	    getrandom(&shared->cursor, sizeof(shared->cursor), GRND_NONBLOCK) < 0)
		shared->cursor = 0;
	e->owner = (struct lb_graft_owner){.rule = rule, .backend = lb_pool_hold(b)};
	memcpy(e->failed, shared->failed, sizeof(e->failed));
	__atomic_store_n(&e->rest_s, 0, __ATOMIC_RELAXED);
	if (!all->apart)
		backends_share_entry(all, index);
	if (index >= all->used)
		__atomic_store_n(&all->used, index + 1, __ATOMIC_RELEASE);
}

/* The caller holds the lock. */
static void backends_set_state(struct lb_nat_backends *all, uint32_t index, enum nat_state state)
{
	uint32_t was = __atomic_exchange_n(&all->entries[index].state, state, __ATOMIC_SEQ_CST);

	__atomic_fetch_add(&all->count, (state == NAT_OWNED) - (was == NAT_OWNED),
			   __ATOMIC_RELAXED);
	__atomic_fetch_add(&all->changes, 1, __ATOMIC_RELEASE);
}

int lb_nat_backends_add(struct lb_nat_backends *all, const struct lb_rule *rule,
			struct lb_backend *b, uint32_t *index)
{
	uint32_t i;
	int err;

	pthread_mutex_lock(&all->lock);
	err = backends_find_entry(all, rule, b, &i);
	if (!err) {
		if (!backends_is_owned(&all->entries[i]))
			backends_fill_entry(all, i, rule, b);
		if (rule->index >= all->rules)
			__atomic_store_n(&all->rules, rule->index + 1, __ATOMIC_RELAXED);
		backends_set_state(all, i, NAT_OWNED);
		*index = i;
	}
	pthread_mutex_unlock(&all->lock);
	return err;
}

void lb_nat_backends_remove(struct lb_nat_backends *all, uint32_t index)
{
	pthread_mutex_lock(&all->lock);
	backends_set_state(all, index, NAT_LEFT);
	backends_watch(all, index);
	pthread_mutex_unlock(&all->lock);
}

/* The established flows of the entry <i> that only the program has. */
static uint32_t backends_count_entry(const struct lb_nat_backends *all, uint32_t i)
{
	const struct lb_nat_backend *shared = lb_nat_backend(all->nat, i);
	uint32_t half = __atomic_load_n(&shared->half, __ATOMIC_RELAXED);
	uint32_t flows = backends_flows_of(all, i);

	return shared->in_use && flows > half ? flows - half : 0;
}

uint64_t lb_nat_backends_count_flows(const struct lb_nat_backends *all)
{
	uint64_t sum = 0;

	if (!all || __atomic_load_n(&all->apart, __ATOMIC_RELAXED))
		return 0;
	for (uint32_t i = 0; i < lb_nat_backends_used(all); i++)
		sum += backends_count_entry(all, i);
	return sum;
}

void lb_nat_backends_add_active(const struct lb_nat_backends *all, struct lb_counters *sums,
				size_t count)
{
	if (!all || __atomic_load_n(&all->apart, __ATOMIC_RELAXED))
		return;
	for (uint32_t i = 0; i < lb_nat_backends_used(all); i++) {
		uint32_t rule = lb_nat_backend(all->nat, i)->rule;

		if (rule < count)
			sums[rule].active += backends_count_entry(all, i);
	}
}

/* Makes the entry free, unless its backend has just been added again. */
static void backends_free_entry(struct lb_nat_backends *all, uint32_t index)
{
	struct lb_nat_backend *shared = lb_nat_backend(all->nat, index);
	struct nat_entry *e = &all->entries[index];
	struct lb_backend *b = NULL;

	pthread_mutex_lock(&all->lock);
	if (backends_state_of(e) != NAT_OWNED) {
		b = LB_TAKE_PTR(e->owner.backend);
		if (b) {
			lb_select_set_nat(e->owner.rule->select, b, NULL);
			lb_nat_rule_limits_remove(&all->rule_limits, e->owner.rule, index);
		}
		e->owner.rule = NULL;
		shared->source_count = 0;
		shared->in_use = 0;
		backends_unlink_entry(all, index);
		if (index < all->first_free)
			all->first_free = index;
		__atomic_store_n(&e->state, NAT_FREE, __ATOMIC_RELEASE);
	}
	pthread_mutex_unlock(&all->lock);
	lb_pool_put(&b);
}

/* --- any thread ------------------------------------------------------------------------------- */

uint32_t lb_nat_backends_count(const struct lb_nat_backends *all)
{
	return __atomic_load_n(&all->count, __ATOMIC_RELAXED);
}

uint32_t lb_nat_backends_changes(const struct lb_nat_backends *all)
{
	return __atomic_load_n(&all->changes, __ATOMIC_ACQUIRE);
}

uint32_t lb_nat_backends_rules(const struct lb_nat_backends *all)
{
	return __atomic_load_n(&all->rules, __ATOMIC_RELAXED);
}

bool lb_nat_backends_is_current(const struct lb_nat_backends *all, uint32_t index)
{
	return backends_state_of(&all->entries[index]) == NAT_OWNED;
}

struct lb_backend *lb_nat_backends_get(struct lb_nat_backends *all, uint32_t index)
{
	struct lb_backend *b = NULL;

	pthread_mutex_lock(&all->lock);
	if (lb_nat_backends_is_current(all, index))
		b = lb_pool_hold(all->entries[index].owner.backend);
	pthread_mutex_unlock(&all->lock);
	return b;
}

uint64_t lb_nat_backends_used_ns(const struct lb_nat_backends *all, uint32_t index)
{
	return __atomic_load_n(&all->entries[index].used_ns, __ATOMIC_RELAXED);
}

bool lb_nat_backends_have_address_in(const struct lb_nat_backends *all,
				     const struct lb_scope *scope)
{
	for (uint32_t i = 0; scope->family && i < lb_nat_backends_used(all); i++) {
		const struct lb_nat_backend *b = lb_nat_backend(all->nat, i);

		if (!b->in_use)
			continue;
		if (lb_scope_has(scope, b->ipv6, b->addr))
			return true;
		for (uint32_t k = 0; k < b->source_count && k < LB_NAT_SOURCES_MAX; k++)
			if (lb_scope_has(scope, b->ipv6, b->source[k].addr))
				return true;
	}
	return !scope->family;
}

uint32_t lb_nat_backends_next_marked(const struct lb_nat_backends *all, uint32_t index)
{
	const struct lb_nat_terms *terms = lb_nat_terms(all->nat);
	const uint32_t used = lb_nat_backends_used(all), each = sizeof(terms->marked_words[0]);

	while (index < used) {
		if (!__atomic_load_n(&terms->marked_words[index / each], __ATOMIC_SEQ_CST))
			index += each - index % each;
		else if (__atomic_load_n(&terms->marked[index], __ATOMIC_SEQ_CST))
			return index;
		else
			index++;
	}
	return LB_NAT_BACKENDS_MAX;
}

/* --- workers ---------------------------------------------------------------------------------- */

void lb_nat_backends_hold(struct lb_nat_backends *all)
{
	pthread_rwlock_rdlock(&all->owners);
}

void lb_nat_backends_let_go(struct lb_nat_backends *all)
{
	pthread_rwlock_unlock(&all->owners);
}

const struct lb_graft_owner *lb_nat_backends_owner(const struct lb_nat_backends *all,
						   uint32_t index)
{
	const struct nat_entry *e = &all->entries[index % LB_NAT_BACKENDS_MAX];

	return backends_is_owned(e) ? &e->owner : NULL;
}

uint32_t lb_nat_backends_used(const struct lb_nat_backends *all)
{
	return __atomic_load_n(&all->used, __ATOMIC_ACQUIRE);
}

void lb_nat_backends_note_record(struct lb_nat_backends *all, uint32_t index)
{
	uint32_t *rest_s = &all->entries[index].rest_s;

	/* The workers share this cache line, so they write it only when they have to. */
	if (__atomic_load_n(rest_s, __ATOMIC_RELAXED))
		__atomic_store_n(rest_s, 0, __ATOMIC_RELAXED);
}

void lb_nat_backends_count_failures(struct lb_nat_backends *all, struct lb_account *account,
				    uint32_t index)
{
	const struct lb_nat_backend *shared = lb_nat_backend(all->nat, index);
	struct nat_entry *e = &all->entries[index];

	if (!backends_is_owned(e))
		return; /* another thread may be filling it */
	for (enum lb_nat_failure how = 0; how < LB_NAT_FAILURE_MAX_; how++) {
		uint32_t now = __atomic_load_n(&shared->failed[how], __ATOMIC_RELAXED);
		uint32_t count = now - e->failed[how];

		e->failed[how] = now;
		if (count)
			lb_nat_record_failed(account, &e->owner, how, count);
	}
}

/* Lets a second pass for a marked entry. True: it has had a connection in that time. */
static bool backends_age_entry(struct lb_nat_backends *all, uint32_t index, uint64_t now_ns)
{
	uint8_t *mark = &lb_nat_terms(all->nat)->marked[index];
	bool used = __atomic_exchange_n(mark, LB_NAT_WATCHED, __ATOMIC_SEQ_CST) == LB_NAT_SELECTED;
	bool has_flows = backends_flows_of(all, index);
	struct nat_entry *e = &all->entries[index];

	if (used || has_flows)
		__atomic_store_n(&e->used_ns, now_ns, __ATOMIC_RELAXED);
	if (backends_state_of(e) == NAT_OWNED || has_flows)
		lb_nat_backends_note_record(all, index);
	else
		__atomic_fetch_add(&e->rest_s, 1, __ATOMIC_RELAXED);
	if (e->used_ns + LB_NAT_REST_S * SECOND_NS < now_ns && !backends_is_leaving(e))
		__atomic_compare_exchange_n(mark, &(uint8_t){LB_NAT_WATCHED}, LB_NAT_UNMARKED,
					    false, __ATOMIC_SEQ_CST, __ATOMIC_SEQ_CST);
	/* Another thread may have removed the backend meanwhile. */
	if (backends_is_leaving(e))
		backends_watch(all, index);
	return used || has_flows;
}

static bool backends_has_rested(const struct nat_entry *e)
{
	return backends_state_of(e) != NAT_FREE &&
	       __atomic_load_n(&e->rest_s, __ATOMIC_RELAXED) > LB_NAT_REST_S;
}

bool lb_nat_backends_age(struct lb_nat_backends *all, uint64_t now_ns)
{
	bool used = false, rested = false;

	lb_nat_backends_for_each_marked (i, all) {
		used |= backends_age_entry(all, i, now_ns);
		rested |= backends_has_rested(&all->entries[i]);
	}
	if (!rested)
		return used;
	pthread_rwlock_wrlock(&all->owners);
	lb_nat_backends_for_each_marked (i, all)
		if (backends_has_rested(&all->entries[i]))
			backends_free_entry(all, i);
	pthread_rwlock_unlock(&all->owners);
	return used;
}

/* --- start and stop --------------------------------------------------------------------------- */

/* Finds the entries that another daemon has left. Its programs have set no marks here. */
static void backends_find_earlier(struct lb_nat_backends *all)
{
	uint32_t count = lb_nat_find_backends(all->nat);

	for (uint32_t i = 0; i < count; i++) {
		const struct lb_nat_backend *shared = lb_nat_backend(all->nat, i);
		struct nat_entry *e = &all->entries[i];

		if (shared->in_use)
			__atomic_store_n(&lb_nat_terms(all->nat)->marked[i], LB_NAT_SELECTED,
					 __ATOMIC_SEQ_CST);
		if (!shared->in_use || shared->rule >= LB_NAT_RULES_MAX || backends_is_owned(e))
			continue;
		if (e->state == NAT_EARLIER)
			backends_unlink_entry(all, i);
		e->rule_hash = lb_nat_rule(all->nat, shared->rule)->name_hash;
		backends_link_entry(all, i, backends_chain_of(e->rule_hash, shared));
		memcpy(e->failed, shared->failed, sizeof(e->failed));
		e->state = NAT_EARLIER;
		if (i >= all->used)
			__atomic_store_n(&all->used, i + 1, __ATOMIC_RELEASE);
	}
}

void lb_nat_backends_set_apart(struct lb_nat_backends *all, bool apart)
{
	pthread_mutex_lock(&all->lock);
	if (all->apart && !apart)
		backends_find_earlier(all);
	for (uint32_t i = 0; i < all->used && all->apart != apart; i++) {
		if (!backends_is_owned(&all->entries[i]))
			continue;
		if (apart)
			backends_unshare_entry(all, i);
		else
			backends_share_entry(all, i);
	}
	__atomic_store_n(&all->apart, apart, __ATOMIC_RELAXED);
	pthread_mutex_unlock(&all->lock);
}

int lb_nat_backends_new(struct lb_nat_backends **ret, struct lb_nat *nat)
{
	struct lb_nat_backends *all = calloc(1, sizeof(*all));

	if (!all)
		return -ENOMEM;
	all->owners = (pthread_rwlock_t)PTHREAD_RWLOCK_WRITER_NONRECURSIVE_INITIALIZER_NP;
	pthread_mutex_init(&all->lock, NULL);
	all->nat = nat;
	backends_find_earlier(all);
	*ret = all;
	return 0;
}

void lb_nat_backends_free(struct lb_nat_backends **backends)
{
	struct lb_nat_backends *all = LB_TAKE_PTR(*backends);

	if (!all)
		return;
	for (uint32_t i = 0; i < all->used; i++) {
		struct nat_entry *e = &all->entries[i];

		if (!backends_is_owned(e))
			continue;
		if (!all->apart)
			backends_unshare_entry(all, i);
		lb_pool_put(&e->owner.backend);
	}
	pthread_mutex_destroy(&all->lock);
	pthread_rwlock_destroy(&all->owners);
	free(all);
}
