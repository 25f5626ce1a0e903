/* SPDX-License-Identifier: MIT */
/*
 * See copy.h. Datagrams have no sequence numbers, so an heir knows only what the last copy says.
 * Flows that have had datagrams are therefore copied again each second, unless they are too many.
 */
#include <sys/param.h>

#include <lb/flow.h>
#include <lb/udp_offload.h>

#include "host/networks.h"
#include "udp/copy/copy.h"
#include "udp/evict.h"

#define NS_PER_US 1000u
#define NS_PER_MS 1000000ull
#define US_PER_MS 1000ull
/* A visit may come this much before a full second is over. */
#define EARLY_MS 100u
/* All busy flows together get about so many copies a second, beyond those of silent flows. */
#define BUSY_RATE 2000u
/* Silent flows are copied up to so many seconds early, so that a crowd spreads out. */
#define SPREAD_S 8u
/*
 * A flow with a single exchange may be a query that is over, or a phone that waits for a call. So
 * each rule has a token bucket for these, and for flows without any answer. Its burst is enough
 * for all clients of a quiet rule, and its rate is far below that of a name server.
 */
#define DOUBTFUL_RATE  100u
#define DOUBTFUL_BURST 100000u

/* --- which flows ------------------------------------------------------------------------------ */

static bool put_is_local(const struct lb_udp_entry *e, unsigned int leg)
{
	const struct lb_addr peer = lb_udp_key_peer(&lb_udp_flow_of(e)->side[leg].key);

	return lb_host_locality_of(&peer, lb_loop_now_ns(e->udp->loop)) == LB_HOST_HERE;
}

bool lb_udp_copy_is_wanted(const struct lb_udp_entry *e)
{
	const struct lb_copy_sink *sink = lb_udp_sink(e->udp);
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	const struct lb_udp_key *client = &f->side[LB_LEG_CLIENT].key;
	const struct lb_udp_key *backend = &f->side[LB_LEG_BACKEND].key;
	struct lb_passing_key key;

	if (!sink || f->answers || f->from_client || client->variant || backend->variant)
		return false;
	key = lb_udp_record_key(client);
	return sink->wants(sink, &key, backend->own) && !put_is_local(e, LB_LEG_CLIENT) &&
	       !put_is_local(e, LB_LEG_BACKEND);
}

static bool put_is_doubtful(const struct lb_udp_entry *e)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);

	return !f->copy_stamp && !e->is_parked && (!e->answered || lb_udp_is_single_exchange(f));
}

/* Shards that take a token at the same moment may get the same one. */
static bool put_take_token(const struct lb_udp_entry *e)
{
	uint64_t *full_ms = &e->udp->common->doubtful_ms[e->rule->index % LB_UDP_BUSY_RULES];
	uint64_t now_ms = lb_loop_now_ms(e->udp->loop), token_ms = 1000 / DOUBTFUL_RATE;
	uint64_t was_ms = lb_count_read(full_ms), next_ms = MAX(was_ms, now_ms) + token_ms;

	if (next_ms > now_ms + DOUBTFUL_BURST * token_ms)
		return false;
	__atomic_store_n(full_ms, next_ms, __ATOMIC_RELAXED);
	return true;
}

/* --- a copy ----------------------------------------------------------------------------------- */

static uint64_t put_us_between(uint64_t from_ns, uint64_t to_ns)
{
	return to_ns > from_ns ? (to_ns - from_ns) / NS_PER_US : 0;
}

static uint64_t put_age_us(const struct lb_udp_entry *e)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);

	return put_us_between(f->begin_ns, lb_loop_now_ns(e->udp->loop)) +
	       f->earlier_ms * US_PER_MS;
}

static struct lb_udp_record_leg put_describe_leg(const struct lb_udp_entry *e, unsigned int leg)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	uint64_t last_ns = __atomic_load_n(&f->side[leg].last_ns, __ATOMIC_RELAXED);
	uint64_t silent_us = last_ns ? put_us_between(last_ns, lb_loop_now_ns(e->udp->loop)) : 0;

	return (struct lb_udp_record_leg){MIN(silent_us, put_age_us(e)), lb_udp_traffic_of(f, leg),
					  lb_udp_copied_of(e)->known[leg]};
}

static struct lb_udp_record put_describe(const struct lb_udp_entry *e)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	uint64_t first_ns = __atomic_load_n(&f->first_ns, __ATOMIC_RELAXED);
	struct lb_udp_record r = {
		.key = {f->side[0].key, f->side[1].key},
		.stamp = f->copy_stamp,
		.rule = f->rule,
		.backend_hash = f->backend_hash,
		.writer = e->udp->common->writer,
		.is_answered = first_ns,
		.was_prepared = f->was_prepared,
		.is_helped = f->side[LB_LEG_CLIENT].proof == LB_UDP_HELPED,
		.age_us = put_age_us(e),
		.leg = {put_describe_leg(e, 0), put_describe_leg(e, 1)},
	};

	r.first_answer_us = MIN(put_us_between(f->begin_ns, first_ns), r.age_us);
	return r;
}

/* A later flow of the same client gets another stamp. */
static uint32_t put_stamp_of(const struct lb_udp_flow *f)
{
	return f->copy_stamp ?: (uint32_t)lb_hash_mix(f->begin_ns) | 1;
}

uint64_t lb_udp_id(const struct lb_udp_entry *e)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	struct lb_addr client;

	if (f->copy_stamp || lb_udp_sink(e->udp))
		return lb_udp_record_id(&f->side[LB_LEG_CLIENT].key, put_stamp_of(f));
	client = lb_udp_client_of(f);
	return lb_flow_id(&client, f->begin_ns);
}

static void put_write(const struct lb_udp_entry *e, struct lb_copy *ret)
{
	const struct lb_udp_record r = put_describe(e);

	lb_udp_record_write(&r, ret);
	ret->taken_ns = (int64_t)lb_loop_now_ns(e->udp->loop);
}

bool lb_udp_can_copy(const struct lb_flow_ref *ref)
{
	return lb_udp_copy_is_wanted(ref->item);
}

bool lb_udp_copy(const struct lb_flow_ref *ref, struct lb_copy *ret)
{
	struct lb_udp_entry *e = ref->item;
	struct lb_udp_flow *f = lb_udp_flow_of(e);

	if (!lb_udp_sink(e->udp) || (!f->copy_stamp && !lb_udp_copy_is_wanted(e)))
		return false;
	f->copy_stamp = put_stamp_of(f);
	/* If the source is gone, the counts of this copy must be final. */
	(void)lb_udp_park(e, LB_UDP_LOOK_NOW);
	put_write(e, ret);
	return true;
}

/* --- when ------------------------------------------------------------------------------------- */

static uint64_t put_datagrams(const struct lb_udp_entry *e)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);

	return lb_udp_traffic_of(f, 0).datagrams + lb_udp_traffic_of(f, 1).datagrams;
}

static void put_set_busy(const struct lb_udp_entry *e, bool is_busy)
{
	struct lb_udp_copied *c = lb_udp_copied_of(e);

	if (is_busy != c->is_busy)
		__atomic_fetch_add(&e->udp->common->busy_copies, is_busy ? 1 : -1,
				   __ATOMIC_RELAXED);
	c->is_busy = is_busy;
}

/* Whether a flow that has a copy needs another one. */
static bool put_is_outdated(const struct lb_udp_entry *e)
{
	const struct lb_udp_copied *c = lb_udp_copied_of(e);
	uint64_t busy = (uint64_t)__atomic_load_n(&e->udp->common->busy_copies, __ATOMIC_RELAXED);
	uint64_t every_ms = LB_COPY_REFRESH_MS - lb_udp_number(e) % SPREAD_S * 1000;

	put_set_busy(e, put_datagrams(e) != c->put_datagrams);
	if (c->is_busy)
		every_ms = MIN(every_ms, busy * 1000 / BUSY_RATE);
	return lb_loop_now_ms(e->udp->loop) + EARLY_MS >= c->put_ms + every_ms;
}

static bool put_is_due(const struct lb_udp_entry *e)
{
	if (lb_udp_copied_of(e)->put_ms)
		return put_is_outdated(e);
	return lb_udp_flow_of(e)->copy_stamp ||
	       put_age_us(e) >= (LB_COPY_AGE_MS - EARLY_MS) * US_PER_MS;
}

void lb_udp_copy_visit(struct lb_udp_entry *e)
{
	struct lb_copy_sink *sink = lb_udp_sink(e->udp);
	struct lb_udp_copied *c = lb_udp_copied_of(e);
	struct lb_udp_flow *f = lb_udp_flow_of(e);
	struct lb_copy copy;
	uint64_t datagrams;

	if (!sink || !put_is_due(e) || !lb_udp_copy_is_wanted(e) ||
	    (put_is_doubtful(e) && !put_take_token(e)))
		return;
	f->copy_stamp = put_stamp_of(f);
	datagrams = put_datagrams(e);
	put_write(e, &copy);
	if (!sink->put(sink, &copy))
		return;
	c->put_ms = lb_loop_now_ms(e->udp->loop);
	c->put_datagrams = datagrams;
}

/* --- beginning and end ------------------------------------------------------------------------ */

/* The table does not say which node has counted what, so a merge must take none of it for new. */
void lb_udp_copy_adopt(struct lb_udp_entry *e)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);

	for (unsigned int d = 0; d < 2 && lb_udp_sink(e->udp) && f->copy_stamp; d++)
		lb_udp_copied_of(e)->known[d] = lb_udp_traffic_of(f, d);
}

void lb_udp_copy_end(struct lb_udp_entry *e)
{
	struct lb_copy_sink *sink = lb_udp_sink(e->udp);

	e->is_parked = false;
	if (!sink)
		return;
	if (lb_udp_flow_of(e)->copy_stamp)
		sink->end(sink, lb_udp_id(e), false);
	put_set_busy(e, false);
	*lb_udp_copied_of(e) = (struct lb_udp_copied){0};
}
