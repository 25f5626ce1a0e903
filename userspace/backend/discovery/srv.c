/* SPDX-License-Identifier: MIT */
/* See srv.h. Weights count only among the records of one priority. */
#include "backend/discovery/srv.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/param.h>

#include "base/cleanup.h"
#include "base/gcd.h"

/* A weight of 1 in a record. Up to 16 addresses share it without a remainder. */
#define SHARE_UNIT 720720ull

/* The addresses so far, each with its weight in SHARE_UNITs. */
struct ranking {
	struct lb_resolved *found;
	uint64_t *shares;
	uint32_t count, max;
	uint32_t rank;  /* of the priority that is being added */
	uint32_t first; /* index of the first address with that priority */
};

int lb_srv_add_addresses(struct lb_srv_record *record, const struct lb_addr *addrs, uint32_t count)
{
	struct lb_addr *all;

	if (!count)
		return 0;
	all = reallocarray(record->addrs, record->addrs_count + count, sizeof(*all));
	if (!all)
		return -ENOMEM;
	memcpy(all + record->addrs_count, addrs, count * sizeof(*all));
	record->addrs = all;
	record->addrs_count += count;
	return 0;
}

/* --- the last addresses ----------------------------------------------------------------------- */

int lb_srv_remember(struct lb_srv_memory **memory, const struct lb_srv_record *records,
		    size_t count)
{
	LB_AUTO(lb_srv_forget) struct lb_srv_memory *fresh = NULL;

	fresh = calloc(1, sizeof(*fresh) + count * sizeof(*records));
	if (!fresh)
		return -ENOMEM;
	for (const struct lb_srv_record *s = records; fresh->count < count; s++) {
		struct lb_srv_record *copy = &fresh->records[fresh->count++];

		*copy = (struct lb_srv_record){.target = strdup(s->target),
					       .priority = s->priority,
					       .weight = s->weight,
					       .port = s->port};
		if (!copy->target || lb_srv_add_addresses(copy, s->addrs, s->addrs_count))
			return -ENOMEM;
	}
	lb_srv_forget(memory);
	*memory = LB_TAKE_PTR(fresh);
	return 0;
}

const struct lb_srv_record *lb_srv_recall(const struct lb_srv_memory *memory, const char *target)
{
	for (size_t i = 0; memory && i < memory->count; i++) {
		const struct lb_srv_record *s = &memory->records[i];

		if (s->addrs_count && !strcasecmp(s->target, target))
			return s;
	}
	return NULL;
}

void lb_srv_forget(struct lb_srv_memory **memory)
{
	for (size_t i = 0; *memory && i < (*memory)->count; i++) {
		free((char *)(*memory)->records[i].target);
		free((*memory)->records[i].addrs);
	}
	free(LB_TAKE_PTR(*memory));
}

/* --- ranks and weights ------------------------------------------------------------------------ */

static int srv_compare(const void *one, const void *other)
{
	const struct lb_srv_record *a = one, *b = other;
	int order = a->priority - b->priority;

	if (!order)
		order = b->weight - a->weight;
	if (!order)
		order = strcasecmp(a->target, b->target);
	return order ? order : a->port - b->port;
}

void lb_srv_sort(struct lb_srv_record *records, size_t count)
{
	qsort(records, count, sizeof(*records), srv_compare);
}

static void srv_add(struct ranking *r, const struct lb_addr *addr, uint32_t record, uint64_t share)
{
	uint32_t i = 0;

	while (i < r->count && !lb_addr_equal(&r->found[i].addr, addr))
		i++;
	if (i < r->first || i == r->max)
		return;
	if (i == r->count)
		r->found[r->count++] =
			(struct lb_resolved){.addr = *addr, .rank = r->rank, .record = record};
	r->shares[i] += share;
}

/*
 * Reduces the shares of the present priority to weights: equal ones become 1. Beside other weights,
 * a weight of 0 is to get very few clients. It becomes 1, and the others as large as they can be.
 */
static void srv_end_priority(struct ranking *r)
{
	uint64_t divisor = 0, most = 1, top;
	bool has_zero = false;

	for (uint32_t i = r->first; i < r->count; i++) {
		divisor = lb_gcd(r->shares[i], divisor);
		most = MAX(most, r->shares[i]);
		has_zero = has_zero || !r->shares[i];
	}
	top = most / MAX(divisor, 1);
	if (top > LB_RESOLVE_WEIGHT_MAX)
		top = LB_RESOLVE_WEIGHT_MAX;
	else if (has_zero)
		top *= LB_RESOLVE_WEIGHT_MAX / MAX(top, 1);
	for (uint32_t i = r->first; i < r->count; i++) {
		uint64_t weight = (r->shares[i] * top + most / 2) / most;

		r->found[i].weight = (uint32_t)MAX(weight, 1);
		r->found[i].weightless = divisor && !r->shares[i];
	}
	r->rank += r->count > r->first;
	r->first = r->count;
}

int lb_srv_rank(const struct lb_srv_record *records, size_t count, enum lb_resolve_addresses use,
		struct lb_resolved **ret)
{
	bool all = use == LB_RESOLVE_ADDRESSES_ALL;
	uint32_t max = all ? LB_RESOLVE_MAX : (uint32_t)count * LB_SRV_ALTERNATIVES_MAX;
	LB_AUTO_FREE struct lb_resolved *found = calloc(max + 1, sizeof(*found));
	LB_AUTO_FREE uint64_t *shares = calloc(max + 1, sizeof(*shares));
	struct ranking r = {.found = found, .shares = shares, .max = max};

	if (!found || !shares)
		return -ENOMEM;
	for (uint32_t i = 0; i < count; i++) {
		const struct lb_srv_record *s = &records[i];
		uint32_t n = all ? s->addrs_count : MIN(s->addrs_count, LB_SRV_ALTERNATIVES_MAX);

		for (uint32_t j = 0; j < n; j++) {
			struct lb_addr addr = s->addrs[j];

			lb_addr_set_port(&addr, s->port);
			srv_add(&r, &addr, i, s->weight * SHARE_UNIT / (all ? n : 1));
		}
		if (i + 1 == count || records[i + 1].priority != s->priority)
			srv_end_priority(&r);
	}
	*ret = LB_TAKE_PTR(found);
	return (int)r.count;
}
