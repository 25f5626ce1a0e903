/* SPDX-License-Identifier: MIT */
/* See rule_limits.h. Workers and the program walk a list without a lock, while it changes. */
#include "tcp/nat/rule_limits.h"

#include "base/cleanup.h"

/* Most walks for one sum, while the list keeps changing. */
#define WALKS_MAX 8u

static uint32_t rule_limits_load(const uint32_t *word)
{
	return __atomic_load_n(word, __ATOMIC_SEQ_CST);
}

static uint32_t rule_limits_add_up(const struct lb_nat_rule_list *list)
{
	uint32_t next = rule_limits_load(&list->shared.entry->first), sum = 0;

	for (uint32_t n = 0; next && next <= LB_NAT_BACKENDS_MAX && n < LB_NAT_BACKENDS_MAX; n++) {
		const struct lb_nat_backend *b = lb_nat_backend(list->nat, next - 1);

		sum += rule_limits_load(&b->flows);
		next = rule_limits_load(&b->next);
	}
	return sum;
}

/* Each flow that has moved during the last walk may be missing from its sum, so it is added. */
static uint32_t rule_limits_count(const struct lb_rule_limit_nat *shared)
{
	const struct lb_nat_rule_list *list =
		lb_container_of(shared, struct lb_nat_rule_list, shared);
	uint32_t sum, changes, walks = 0;

	do {
		uint32_t before = rule_limits_load(&shared->entry->changes);

		sum = rule_limits_add_up(list);
		changes = rule_limits_load(&shared->entry->changes) - before;
	} while (changes && ++walks < WALKS_MAX);
	return sum + changes;
}

void lb_nat_rule_limits_add(struct lb_nat_rule_limits *all, struct lb_nat *nat,
			    const struct lb_rule *rule, uint32_t index)
{
	struct lb_nat_rule_list *list = &all->lists[rule->index];
	struct lb_nat_rule *entry = lb_nat_rule(nat, rule->index);
	/* The entry of a rule without backends may have the list of an earlier daemon. */
	uint32_t next = list->count ? entry->first : 0;

	all->previous[index] = 0;
	if (next)
		all->previous[next - 1] = index + 1;
	__atomic_store_n(&lb_nat_backend(nat, index)->next, next, __ATOMIC_SEQ_CST);
	__atomic_store_n(&entry->first, index + 1, __ATOMIC_SEQ_CST);
	if (list->count++)
		return;
	list->nat = nat;
	list->shared = (struct lb_rule_limit_nat){entry, rule_limits_count};
	lb_rule_limit_set_nat(rule->limit, &list->shared);
}

void lb_nat_rule_limits_remove(struct lb_nat_rule_limits *all, const struct lb_rule *rule,
			       uint32_t index)
{
	struct lb_nat_rule_list *list = &all->lists[rule->index];
	struct lb_nat_rule *entry = list->shared.entry;
	uint32_t previous = all->previous[index], next = lb_nat_backend(list->nat, index)->next;

	__atomic_store_n(previous ? &lb_nat_backend(list->nat, previous - 1)->next : &entry->first,
			 next, __ATOMIC_SEQ_CST);
	if (next)
		all->previous[next - 1] = previous;
	/* A walk may stand at the entry, which may be in another list soon. */
	__atomic_fetch_add(&entry->changes, 1, __ATOMIC_SEQ_CST);
	if (!--list->count)
		lb_nat_rule_limits_forget(all, rule);
}

void lb_nat_rule_limits_forget(struct lb_nat_rule_limits *all, const struct lb_rule *rule)
{
	all->lists[rule->index].count = 0;
	lb_rule_limit_set_nat(rule->limit, NULL);
}
