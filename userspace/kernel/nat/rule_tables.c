/* SPDX-License-Identifier: MIT */
/*
 * The tables of nat.h that grow with the configuration: backends, their leases, and picks.
 *
 * Flows outlive their daemon and name backends by index, so the next daemon needs the same chunks
 * of backends. The directory would give it only their ids, which take CAP_SYS_ADMIN to open. So
 * each chunk has a pin: lb_nat_backends, lb_nat_backends_1, and so on.
 */
#include <errno.h>
#include <stdlib.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "kernel/nat/handle.h"

/* Programs that run have read the old picks of a rule after this time. */
#define REST_MS 100u

/* --- backends --------------------------------------------------------------------------------- */

/* Adds the array <fd> as the next chunk of backends, and leases for them. */
static int tables_add_backends(struct lb_nat *n, int fd)
{
	int r = lb_chunks_grow(&n->leases, "lb_lease_chunk",
			       (n->backends.count + 1) * LB_NAT_BACKENDS_CHUNK);

	return r ? r : lb_chunks_add(&n->backends, fd);
}

/* Adds the next chunk of backends from its pin. If there is none: a new one, or -ENOENT. */
static int tables_next_backends(struct lb_nat *n, bool make)
{
	LB_AUTO_CLOSE int fd =
		lb_graft_table_next_chunk(n->grafts, &n->backends, "lb_nat_backends", make);

	return fd < 0 ? fd : tables_add_backends(n, fd);
}

static uint32_t tables_count_backends(const struct lb_nat *n)
{
	uint32_t count = n->backends.count * LB_NAT_BACKENDS_CHUNK;

	return count < LB_NAT_BACKENDS_MAX ? count : LB_NAT_BACKENDS_MAX;
}

uint32_t lb_nat_find_backends(struct lb_nat *nat)
{
	while (!tables_next_backends(nat, false))
		;
	return tables_count_backends(nat);
}

int lb_nat_make_backend(struct lb_nat *nat, uint32_t backend)
{
	int r = backend < LB_NAT_BACKENDS_MAX ? 0 : -ENOSPC;

	while (!r && backend >= tables_count_backends(nat))
		r = tables_next_backends(nat, true);
	return r;
}

struct lb_nat_backend *lb_nat_backend(struct lb_nat *nat, uint32_t backend)
{
	return (struct lb_nat_backend *)nat->backends.memory + backend;
}

struct lb_nat_lease *lb_nat_lease(struct lb_nat *nat, uint32_t backend)
{
	return (struct lb_nat_lease *)nat->leases.memory + backend;
}

/* --- picks ------------------------------------------------------------------------------------ */

static int tables_compare_picks(const void *a, const void *b)
{
	const uint32_t *x = a, *y = b;

	return (*x > *y) - (*x < *y);
}

void lb_nat_group_picks(struct lb_nat *nat, uint32_t *picks, uint32_t count)
{
	uint32_t end;

	qsort(picks, count, sizeof(*picks), tables_compare_picks);
	for (uint32_t at = 0; at < count; at = end) {
		struct lb_nat_backend *b = lb_nat_backend(nat, picks[at]);

		for (end = at + 1; end < count && picks[end] == picks[at];)
			end++;
		__atomic_store_n(&b->own_picks_at, at, __ATOMIC_RELAXED);
		__atomic_store_n(&b->own_picks, end - at, __ATOMIC_RELAXED);
	}
}

/* Finds a free range for <count> picks, and adds the chunks that it needs. */
static int tables_find_range(struct lb_nat *n, uint32_t count, uint32_t *at)
{
	uint64_t now_ms = lb_clock_ms();
	int r = lb_nat_ranges_take(&n->ranges, count, LB_NAT_PICKS_MAX, now_ms, at);

	if (r)
		return r;
	r = lb_chunks_grow(&n->picks, "lb_pick_chunk", (*at + count - 1) / LB_NAT_PICKS_EACH + 1);
	if (r)
		lb_nat_ranges_release(&n->ranges, *at, now_ms);
	return r;
}

/*
 * As many picks as before take the place of the old ones. A program then reads either the old or
 * the new backend of a pick, and both are right.
 */
int lb_nat_set_picks(struct lb_nat *nat, uint32_t rule, const uint32_t *picks, uint32_t count)
{
	struct lb_nat_rule *r = lb_nat_rule(nat, rule);
	const struct lb_nat_rule old = {.picks = r->picks};
	struct lb_nat_rule fresh = {.picks_at = count ? old.picks_at : 0, .picks_count = count};
	bool moves = count != old.picks_count;
	uint16_t *all = nat->picks.memory;
	int err = moves && count ? tables_find_range(nat, count, &fresh.picks_at) : 0;

	if (err)
		return err;
	for (uint32_t i = 0; i < count; i++)
		__atomic_store_n(&all[fresh.picks_at + i], (uint16_t)picks[i], __ATOMIC_RELAXED);
	__atomic_store_n(&r->picks, fresh.picks, __ATOMIC_SEQ_CST);
	if (moves && old.picks_count)
		lb_nat_ranges_release(&nat->ranges, old.picks_at, lb_clock_ms() + REST_MS);
	return 0;
}

/* --- open and close --------------------------------------------------------------------------- */

int lb_nat_rule_tables_open(struct lb_nat *n)
{
	int r = lb_chunks_open(&n->backends, n->skel->obj, n->skel->maps.lb_nat_chunks,
			       "lb_nat_backend", LB_NAT_BACKENDS_CHUNK);

	if (!r)
		r = lb_chunks_open(&n->leases, n->skel->obj, n->skel->maps.lb_nat_leases,
				   "lb_nat_lease", LB_NAT_BACKENDS_CHUNK);
	if (!r)
		r = lb_chunks_open(&n->picks, n->skel->obj, n->skel->maps.lb_nat_picks,
				   "lb_nat_picks", LB_NAT_PICKS_CHUNK / LB_NAT_PICKS_EACH);
	return r ? r : tables_add_backends(n, bpf_map__fd(n->skel->maps.lb_nat_backends));
}

void lb_nat_rule_tables_close(struct lb_nat *n)
{
	lb_nat_ranges_fini(&n->ranges);
	lb_chunks_close(&n->picks);
	lb_chunks_close(&n->leases);
	lb_chunks_close(&n->backends);
}
