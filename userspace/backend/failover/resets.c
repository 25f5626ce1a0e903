/* SPDX-License-Identifier: MIT */
/* See resets.h. */
#include "backend/failover/resets.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/cleanup.h"
#include "base/log.h"

/* Time between two looks at a backend's counters. */
#define LOOK_MS 2u
/* A reset walks the whole table of flows, so the pause after each one doubles up to this. */
#define PAUSE_MAX_MS 1000u

struct lb_resets {
	struct lb_loop *loop;
	const struct lb_flow_stores *stores;
	struct lb_list late; /* struct late */
};

/* A backend that had handshakes under way when its connections were reset. */
struct late {
	struct lb_list node;
	struct lb_resets *resets;
	struct lb_backend *backend; /* with a reference */
	enum lb_reason reason;
	struct lb_timer look;
	uint64_t pause_ms;
	uint64_t given; /* lb_backend.nat_given before the last visit */
};

/* Returns the entry of <b> if the kernel's program has connections to <b> and begins no more. */
static const struct lb_nat_backend *resets_late_entry(const struct lb_backend *b)
{
	const struct lb_nat_backend *nat = __atomic_load_n(&b->nat, __ATOMIC_ACQUIRE);

	if (!nat || !__atomic_load_n(&nat->out, __ATOMIC_RELAXED))
		return NULL;
	return __atomic_load_n(&nat->flows, __ATOMIC_SEQ_CST) ? nat : NULL;
}

static bool resets_has_established(const struct lb_nat_backend *nat)
{
	return nat && __atomic_load_n(&nat->flows, __ATOMIC_RELAXED) >
			      __atomic_load_n(&nat->half, __ATOMIC_RELAXED);
}

/* Whether the flow table has taken a late connection since lb_backend.nat_given was <given>. */
static bool resets_has_moved(const struct lb_backend *b, uint64_t given)
{
	const struct lb_nat_backend *nat = __atomic_load_n(&b->nat, __ATOMIC_ACQUIRE);

	return nat && __atomic_load_n(&nat->out, __ATOMIC_RELAXED) &&
	       __atomic_load_n(&b->nat_given, __ATOMIC_SEQ_CST) != given;
}

/*
 * Between two slices, the flow table may take a connection from the program at an entry that the
 * visit has passed. The visit is then repeated. Returns the last lb_backend.nat_given.
 */
static uint64_t resets_visit(const struct lb_resets *r, const struct lb_backend *b,
			     struct lb_flows which, enum lb_reason reason)
{
	uint64_t given;

	do {
		given = __atomic_load_n(&b->nat_given, __ATOMIC_SEQ_CST);
		lb_flows_visit(r->stores, LB_FLOW_CUTTER(which, reason));
	} while (resets_has_moved(b, given));
	return given;
}

static void resets_late_free(struct late *l)
{
	lb_timer_stop(l->resets->loop, &l->look);
	lb_list_remove(&l->node);
	lb_pool_put(&l->backend);
	free(l);
}

static void resets_on_look(struct lb_timer *t)
{
	struct late *l = lb_container_of(t, struct late, look);
	const struct lb_nat_backend *nat = resets_late_entry(l->backend);
	const struct lb_resets *r = l->resets;

	if (!resets_has_established(nat) && !resets_has_moved(l->backend, l->given)) {
		if (nat)
			lb_timer_start(r->loop, t, LOOK_MS);
		else
			resets_late_free(l);
		return;
	}
	l->given = resets_visit(r, l->backend, LB_FLOWS_OF_BACKEND(l->backend->id), l->reason);
	l->pause_ms = MIN(l->pause_ms * 2, PAUSE_MAX_MS);
	lb_timer_start(r->loop, t, l->pause_ms);
}

/* Returns the record of <b>, which may be new. NULL: no memory. */
static struct late *resets_late_of(struct lb_resets *r, struct lb_backend *b)
{
	struct late *l;

	lb_list_for_each (node, &r->late) {
		l = lb_container_of(node, struct late, node);
		if (l->backend == b)
			return l;
	}
	l = calloc(1, sizeof(*l));
	if (!l)
		return NULL;
	l->resets = r;
	l->backend = lb_pool_hold(b);
	lb_timer_init(&l->look, resets_on_look);
	lb_list_append(&r->late, &l->node);
	return l;
}

void lb_resets_cut(struct lb_resets *resets, struct lb_backend *b, bool connecting,
		   enum lb_reason reason)
{
	struct lb_flows which = LB_FLOWS_OF_BACKEND(b->id);
	char name[LB_BACKEND_NAME_MAX];
	struct late *l;
	uint64_t given;

	which.connecting = connecting;
	given = resets_visit(resets, b, which, reason);
	/* Handshakes may have ended meanwhile. New clients are admitted before the first look. */
	if (resets_has_established(resets_late_entry(b)))
		given = resets_visit(resets, b, which, reason);
	if (!resets_late_entry(b) && !resets_has_moved(b, given))
		return;
	l = resets_late_of(resets, b);
	if (!l) {
		lb_warn("out of memory: the newest connections of backend %s continue",
			lb_backend_describe(b, name));
		return;
	}
	l->reason = reason;
	l->given = given;
	l->pause_ms = LOOK_MS;
	lb_timer_start(resets->loop, &l->look, LOOK_MS);
}

int lb_resets_new(struct lb_resets **ret, struct lb_loop *loop, const struct lb_flow_stores *stores)
{
	struct lb_resets *r = calloc(1, sizeof(*r));

	if (!r)
		return -ENOMEM;
	r->loop = loop;
	r->stores = stores;
	lb_list_init(&r->late);
	*ret = r;
	return 0;
}

void lb_resets_free(struct lb_resets **resets)
{
	struct lb_resets *r = *resets;

	if (!r)
		return;
	*resets = NULL;
	for (struct lb_list *node = r->late.next, *next; node != &r->late; node = next) {
		next = node->next;
		resets_late_free(lb_container_of(node, struct late, node));
	}
	free(r);
}
