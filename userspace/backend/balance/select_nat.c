/* SPDX-License-Identifier: MIT */
/* What the kernel's program of the path `nat` knows of a rule's backends and of its queue. */
#include "backend/balance/select_internal.h"

/* Bits of lb_nat_backend.out, beside LB_NAT_STANDS_BY and those of enum lb_backend_out. */
#define OUT_WITHOUT_SHARE (1u << 8)  /* this node has no share of the backend's limit */
#define OUT_HELD          (1u << 10) /* lb_select_hold() */

void lb_select_publish(const struct lb_select *sel, const struct lb_backend *b)
{
	uint32_t out = __atomic_load_n(&b->out, __ATOMIC_RELAXED);
	uint32_t limit = b->limit ? select_limit(sel, b) : 0;

	if (!b->nat)
		return;
	if (select_stands_by(sel, b))
		out |= LB_NAT_STANDS_BY;
	if (lb_select_is_held(sel))
		out |= OUT_HELD;
	/* This node may have no share of the limit. But a limit of 0 means that there is none. */
	if (b->limit && !limit) {
		out |= OUT_WITHOUT_SHARE;
		limit = 1;
	}
	__atomic_store_n(&b->nat->out, out, __ATOMIC_RELAXED);
	__atomic_store_n(&b->nat->limit, limit, __ATOMIC_RELAXED);
	/*
	 * The program reads both after it has counted a connection. So a connection that it began
	 * by the old values is in <flows> from here on.
	 */
	__atomic_thread_fence(__ATOMIC_SEQ_CST);
}

void lb_select_publish_all(const struct lb_select *sel)
{
	for (uint32_t i = 0; i < sel->pool->count && sel->has_nat; i++)
		lb_select_publish(sel, sel->pool->backends[i]);
}

void lb_select_publish_queue(struct lb_select *sel)
{
	if (!sel->queued)
		return;
	__atomic_store_n(sel->queued, sel->queue.count > 0, __ATOMIC_SEQ_CST);
	__atomic_thread_fence(__ATOMIC_SEQ_CST);
}

void lb_select_set_nat(struct lb_select *sel, struct lb_backend *b, struct lb_nat_backend *nat)
{
	select_lock(sel);
	if (nat)
		__atomic_store_n(&nat->used, (uint32_t)b->active, __ATOMIC_RELAXED);
	__atomic_store_n(&b->nat, nat, __ATOMIC_RELEASE);
	sel->has_nat |= nat != NULL;
	lb_select_publish(sel, b);
	select_changed(sel, b);
	select_unlock(sel);
}

void lb_select_share_queue(struct lb_select *sel, uint8_t *queued)
{
	select_lock(sel);
	if (sel->queued)
		__atomic_store_n(sel->queued, 0, __ATOMIC_RELAXED);
	sel->queued = queued;
	lb_select_publish_queue(sel);
	lb_select_serve_queue(sel);
	select_unlock(sel);
}

void lb_select_look_again(struct lb_select *sel)
{
	select_lock(sel);
	lb_select_serve_queue(sel);
	select_unlock(sel);
}
