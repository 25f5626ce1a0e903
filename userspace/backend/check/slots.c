/* SPDX-License-Identifier: MIT */
/* See slots.h. */
#include "backend/check/slots.h"

#include <sys/param.h>

#include "base/cleanup.h"

/* Checks get a sixteenth of the descriptors, within these bounds. */
#define RUNNING_MIN 256u
#define RUNNING_MAX 8192u

uint32_t lb_check_slots_most(uint64_t descriptors)
{
	return (uint32_t)MIN(MAX(descriptors / 16, RUNNING_MIN), RUNNING_MAX);
}

void lb_check_slots_init(struct lb_check_slots *all, uint32_t most)
{
	all->most = most;
	all->running = all->young = 0;
	lb_list_init(&all->waiting);
	for (uint32_t i = 0; i < LB_CHECK_SHARES; i++) {
		all->shares[i] = (struct lb_check_share){0};
		lb_list_init(&all->shares[i].node);
		lb_list_init(&all->shares[i].waiting);
	}
}

void lb_check_slot_init(struct lb_check_slots *all, struct lb_check_slot *s, uint32_t rule)
{
	*s = (struct lb_check_slot){.share = &all->shares[rule % LB_CHECK_SHARES]};
	lb_list_init(&s->node);
}

void lb_check_slot_ask(struct lb_check_slots *all, struct lb_check_slot *s)
{
	if (lb_list_empty(&s->share->waiting))
		lb_list_append(&all->waiting, &s->share->node);
	lb_list_append(&s->share->waiting, &s->node);
}

static struct lb_check_slot *slots_grant(struct lb_check_slots *all, struct lb_check_share *share)
{
	struct lb_check_slot *s = lb_container_of(share->waiting.next, struct lb_check_slot, node);

	lb_list_remove(&s->node);
	lb_list_remove(&share->node);
	if (!lb_list_empty(&share->waiting))
		lb_list_append(&all->waiting, &share->node);
	s->running = s->young = true;
	share->running++;
	share->young++;
	all->running++;
	all->young++;
	return s;
}

struct lb_check_slot *lb_check_slots_next(struct lb_check_slots *all)
{
	uint32_t free = all->most - all->running, free_young = LB_CHECK_YOUNG_MAX - all->young;

	if (!free || !free_young)
		return NULL;
	lb_list_for_each (node, &all->waiting) {
		struct lb_check_share *share = lb_container_of(node, struct lb_check_share, node);

		if (share->running < free && share->young < free_young)
			return slots_grant(all, share);
	}
	return NULL;
}

void lb_check_slot_age(struct lb_check_slots *all, struct lb_check_slot *s)
{
	s->share->young -= s->young;
	all->young -= s->young;
	s->young = false;
}

void lb_check_slot_release(struct lb_check_slots *all, struct lb_check_slot *s)
{
	lb_check_slot_age(all, s);
	s->share->running -= s->running;
	all->running -= s->running;
	s->running = false;
	lb_list_remove(&s->node);
	if (lb_list_empty(&s->share->waiting))
		lb_list_remove(&s->share->node);
}
