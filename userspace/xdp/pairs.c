/* SPDX-License-Identifier: MIT */
/*
 * See pairs.h. A timer takes the samples of each pair to xdp/sample_result.h, their results to
 * trial.h, and its decision to the programs. Its cost depends on the number of pairs, and not on
 * that of flows.
 */
#include "xdp/pairs.h"

#include <errno.h>
#include <stdlib.h>

#include "base/cleanup.h"
#include "kernel/graft/table.h"
#include "kernel/xdp/program.h"
#include "kernel/xdp/samples.h"
#include "loop/loop.h"
#include "xdp/trial.h"

#define BUSY_MS 10u /* between two looks while a sample is awaited */
#define IDLE_MS 40u
/* After a longer gap between two looks the deadline may have passed, so samples prove nothing. */
#define GAP_MS 2000u
/* An open pair offers so many packets as samples between two looks. */
#define OFFERS 64
/* Half of an open pair's slots change flows after this time, so that dead peers cannot hold all. */
#define TURN_MS 100

struct lb_xdp_pairs {
	struct lb_xdp_pairs_opts opts;
	struct lb_xdp_shared *shared;
	struct lb_xdp_sample_table samples;
	struct lb_timer timer;
	uint64_t looked_ms;
	uint64_t fallbacks; /* atomic */
	const struct lb_xdp_interface *ifaces[LB_XDP_IFACES_MAX];
	struct pairs_iface {
		uint32_t ifindex, generation;
		uint64_t allowed; /* bit n: the pair with interface n is not barred */
	} known[LB_XDP_IFACES_MAX];
	struct lb_xdp_trial trials[LB_XDP_PAIRS_MAX];
};

/* Why the interfaces rule the pair out, or NULL. */
static const char *pairs_barrier(const struct lb_xdp_pairs *p, uint32_t in, uint32_t out)
{
	const struct lb_xdp_interface *from = p->ifaces[in], *to = p->ifaces[out];

	if (!from || !to)
		return "an interface is gone";
	if (from->why_not_in[0])
		return from->why_not_in;
	if (to->why_not_out[0])
		return to->why_not_out;
	if (in != out && from->why_not_onward[0])
		return from->why_not_onward;
	return in != out && to->why_not_redirect[0] ? to->why_not_redirect : NULL;
}

/* --- samples ---------------------------------------------------------------------------------- */

static bool pairs_is_taken(const struct lb_xdp_sample *s)
{
	return __atomic_load_n(&s->flow, __ATOMIC_ACQUIRE) & LB_XDP_SLOT_FLOW;
}

static void pairs_free_slot(struct lb_xdp_sample *s)
{
	if (pairs_is_taken(s))
		__atomic_store_n(&s->flow, LB_XDP_SLOT_FREE, __ATOMIC_RELEASE);
}

/* Frees the slots of the kind <first>, and of the kinds behind it. */
static void pairs_free_slots(struct lb_xdp_samples *all, enum lb_xdp_kind first)
{
	for (enum lb_xdp_kind kind = first; kind < LB_XDP_KINDS_; kind++)
		for (uint32_t i = 0; i < LB_XDP_SLOTS; i++)
			pairs_free_slot(&all->slot[kind][i]);
}

static enum lb_xdp_sample_result pairs_result(const struct lb_xdp_pairs *p, enum lb_xdp_kind kind,
					      const struct lb_xdp_sample *s, uint64_t now_ms)
{
	uint32_t entry = (s->flow - LB_XDP_SLOT_FLOW) / 2;
	struct lb_udp_flow f;

	if (kind == LB_XDP_DATA)
		return lb_xdp_result_of_data(s, lb_graft_table_entry(p->opts.grafts, entry),
					     now_ms);
	if (kind == LB_XDP_ACKS)
		return lb_xdp_result_of_acks(s, lb_graft_table_entry(p->opts.grafts, entry),
					     now_ms);
	/* A peer may send whether it hears or not. So the driver has to agree. */
	if (!p->samples.refusals || lb_xdp_program_read_udp_flow(p->opts.program, entry, &f))
		f = (struct lb_udp_flow){.begin_ns = ~s->use};
	return lb_xdp_result_of_datagram(s, &f, now_ms);
}

/* Follows the sample in slot <i>, if there is one. True: it is still awaited. */
static bool pairs_follow_sample(struct lb_xdp_pairs *p, uint32_t pair, enum lb_xdp_kind kind,
				uint32_t i, uint64_t now_ms)
{
	struct lb_xdp_samples *all = &p->samples.pairs[pair];
	struct lb_xdp_sample *s = &all->slot[kind][i];
	struct lb_xdp_trial *t = &p->trials[pair];
	enum lb_xdp_sample_result result;
	int32_t age_ms;

	if (!pairs_is_taken(s))
		return false;
	result = pairs_result(p, kind, s, now_ms);
	age_ms = lb_xdp_sample_age_ms(s, now_ms);
	lb_xdp_trial_note(t, kind, result, age_ms, now_ms);
	if (t->phase == LB_XDP_OPEN && result == LB_XDP_ARRIVED) {
		/* The others say no more than that their peers are slow or dead. */
		pairs_free_slots(all, kind == LB_XDP_DATAGRAM ? kind : LB_XDP_DATA);
		return false;
	}
	if ((result == LB_XDP_AWAITED || result == LB_XDP_OVERDUE) &&
	    (t->phase != LB_XDP_OPEN || i < LB_XDP_SLOTS / 2 || age_ms < TURN_MS))
		return true;
	pairs_free_slot(s);
	return false;
}

/* These come first, because a sample that has arrived frees the slots of the others. */
static void pairs_follow_refused(struct lb_xdp_pairs *p, uint32_t pair, uint64_t now_ms)
{
	const struct lb_xdp_samples *all = &p->samples.pairs[pair];

	for (enum lb_xdp_kind kind = 0; kind < LB_XDP_KINDS_; kind++)
		for (uint32_t i = 0; i < LB_XDP_SLOTS; i++)
			if (__atomic_load_n(&all->slot[kind][i].refused, __ATOMIC_RELAXED))
				(void)pairs_follow_sample(p, pair, kind, i, now_ms);
}

/* True: a sample is still awaited. */
static bool pairs_follow(struct lb_xdp_pairs *p, uint32_t pair, uint64_t now_ms)
{
	struct lb_xdp_samples *all = &p->samples.pairs[pair];
	struct lb_xdp_trial *t = &p->trials[pair];
	const struct lb_xdp_trial was = *t;
	bool awaits = false;

	pairs_follow_refused(p, pair, now_ms);
	for (enum lb_xdp_kind kind = 0; kind < LB_XDP_KINDS_; kind++)
		for (uint32_t i = 0; i < LB_XDP_SLOTS; i++)
			awaits |= pairs_follow_sample(p, pair, kind, i, now_ms);
	lb_xdp_trial_advance(t, now_ms);
	if (t->phase == was.phase)
		return awaits;
	/* The data that has raised a doubt is the first evidence of the trial. */
	pairs_free_slots(all, was.phase == LB_XDP_OPEN ? LB_XDP_ACKS : LB_XDP_DATA);
	if (t->failed && !was.failed)
		__atomic_fetch_add(&p->fallbacks, 1, __ATOMIC_RELAXED);
	p->opts.changed(p->opts.arg);
	return awaits;
}

/* --- what the programs see -------------------------------------------------------------------- */

/* Writes only what has changed, as each packet reads the line of its interface. */
static void pairs_store(__u64 *word, uint64_t value)
{
	if (__atomic_load_n(word, __ATOMIC_RELAXED) != value)
		__atomic_store_n(word, value, __ATOMIC_RELEASE);
}

static void pairs_publish(struct lb_xdp_pairs *p, uint32_t in, uint64_t now_ms)
{
	struct lb_xdp_card *iface = &p->shared->cards[in];
	uint64_t open = 0, on_trial = 0, watched = 0;

	for (uint64_t left = p->known[in].allowed; left; left &= left - 1) {
		uint32_t out = (uint32_t)__builtin_ctzll(left), pair = lb_xdp_pair(in, out);
		struct lb_xdp_samples *all = &p->samples.pairs[pair];
		const struct lb_xdp_trial *t = &p->trials[pair];

		open |= (uint64_t)(t->phase == LB_XDP_OPEN) << out;
		on_trial |= (uint64_t)(t->phase == LB_XDP_TRYING) << out;
		watched |= (uint64_t)lb_xdp_trial_watches(t, now_ms) << out;
		for (enum lb_xdp_kind kind = 0; kind < LB_XDP_KINDS_; kind++)
			__atomic_store_n(&all->slots[kind], lb_xdp_trial_slots(t, kind, now_ms),
					 __ATOMIC_RELAXED);
		__atomic_store_n(&all->offers, OFFERS, __ATOMIC_RELAXED);
	}
	/* A packet between the two states would take TC unseen. */
	pairs_store(&iface->on_trial, on_trial | iface->on_trial);
	pairs_store(&iface->open, open);
	pairs_store(&iface->on_trial, on_trial);
	pairs_store(&iface->watched, watched);
}

static void pairs_on_timer(struct lb_timer *timer)
{
	struct lb_xdp_pairs *p = lb_container_of(timer, struct lb_xdp_pairs, timer);
	uint64_t now_ms = lb_loop_now_ms(p->opts.loop);
	bool in_time = __atomic_load_n(&p->shared->until_ns, __ATOMIC_RELAXED) / 1000000 > now_ms;
	bool awaits = false;

	for (uint32_t in = 0; in < LB_XDP_IFACES_MAX; in++) {
		for (uint64_t left = p->known[in].allowed; left; left &= left - 1) {
			uint32_t pair = lb_xdp_pair(in, (uint32_t)__builtin_ctzll(left));

			if (!in_time || now_ms - p->looked_ms > GAP_MS)
				pairs_free_slots(&p->samples.pairs[pair], LB_XDP_DATA);
			awaits |= pairs_follow(p, pair, now_ms);
		}
		pairs_publish(p, in, now_ms);
	}
	if (in_time)
		lb_graft_table_note_xdp(p->opts.grafts, now_ms);
	p->looked_ms = now_ms;
	lb_timer_start(p->opts.loop, timer, awaits ? BUSY_MS : IDLE_MS);
}

/* --- the interface ---------------------------------------------------------------------------- */

int lb_xdp_pairs_open(struct lb_xdp_pairs **ret, const struct lb_xdp_pairs_opts *opts)
{
	LB_AUTO(lb_xdp_pairs_close) struct lb_xdp_pairs *p = calloc(1, sizeof(*p));
	int err;

	if (!p)
		return -ENOMEM;
	p->opts = *opts;
	p->shared = lb_xdp_program_shared(opts->program);
	lb_timer_init(&p->timer, pairs_on_timer);
	err = lb_xdp_sample_table_open(&p->samples, opts->program);
	if (err)
		return err;
	lb_timer_start(opts->loop, &p->timer, 0);
	*ret = LB_TAKE_PTR(p);
	return 0;
}

void lb_xdp_pairs_close(struct lb_xdp_pairs **pairs)
{
	struct lb_xdp_pairs *p = LB_TAKE_PTR(*pairs);

	if (!p)
		return;
	lb_timer_stop(p->opts.loop, &p->timer);
	lb_xdp_sample_table_close(&p->samples);
	free(p);
}

static void pairs_forget(struct lb_xdp_pairs *p, uint32_t pair)
{
	p->trials[pair] = (struct lb_xdp_trial){};
	pairs_free_slots(&p->samples.pairs[pair], LB_XDP_DATA);
}

/* Notes the interface with number <n>. True: it is another one, or may treat frames differently. */
static bool pairs_is_new(struct lb_xdp_pairs *p, uint32_t n)
{
	const struct lb_xdp_interface *i = p->ifaces[n];
	struct pairs_iface *known = &p->known[n];

	if (!i || (known->ifindex == i->ifindex && known->generation == i->generation))
		return false;
	known->ifindex = i->ifindex;
	known->generation = i->generation;
	return true;
}

void lb_xdp_pairs_follow_ifaces(struct lb_xdp_pairs *p, const struct lb_xdp_interface *list,
				size_t count)
{
	uint64_t fresh = 0;

	for (uint32_t n = 0; n < LB_XDP_IFACES_MAX; n++)
		p->ifaces[n] = NULL;
	for (size_t i = 0; i < count; i++)
		if (list[i].number >= 0)
			p->ifaces[list[i].number] = &list[i];
	for (uint32_t n = 0; n < LB_XDP_IFACES_MAX; n++)
		fresh |= (uint64_t)pairs_is_new(p, n) << n;
	for (uint32_t in = 0; in < LB_XDP_IFACES_MAX; in++) {
		uint64_t kept = fresh >> in & 1 ? 0 : p->known[in].allowed & ~fresh, allowed = 0;

		for (uint32_t out = 0; out < LB_XDP_IFACES_MAX; out++) {
			if (pairs_barrier(p, in, out))
				continue;
			allowed |= 1ull << out;
			if (!(kept >> out & 1))
				pairs_forget(p, lb_xdp_pair(in, out));
		}
		p->known[in].allowed = allowed;
		pairs_publish(p, in, lb_loop_now_ms(p->opts.loop));
	}
}

void lb_xdp_pairs_try_again(struct lb_xdp_pairs *p)
{
	for (uint32_t in = 0; in < LB_XDP_IFACES_MAX; in++) {
		for (uint64_t left = p->known[in].allowed; left; left &= left - 1) {
			uint32_t pair = lb_xdp_pair(in, (uint32_t)__builtin_ctzll(left));

			if (p->trials[pair].phase != LB_XDP_OPEN)
				pairs_forget(p, pair);
		}
		pairs_publish(p, in, lb_loop_now_ms(p->opts.loop));
	}
}

void lb_xdp_pairs_adopt(struct lb_xdp_pairs *p, uint32_t in, uint32_t out)
{
	p->trials[lb_xdp_pair(in, out)] = (struct lb_xdp_trial){.phase = LB_XDP_OPEN};
	pairs_publish(p, in, lb_loop_now_ms(p->opts.loop));
}

enum lb_xdp_pair_state lb_xdp_pairs_state(const struct lb_xdp_pairs *p, uint32_t in, uint32_t out,
					  const char **why)
{
	const struct lb_xdp_trial *t = &p->trials[lb_xdp_pair(in, out)];

	*why = pairs_barrier(p, in, out);
	if (*why)
		return LB_XDP_PAIR_BARRED;
	if (t->phase == LB_XDP_OPEN) {
		*why = "";
		return LB_XDP_PAIR_OPEN;
	}
	if (t->cause == LB_XDP_REFUSED)
		*why = "the driver has refused frames from XDP";
	else if (t->cause == LB_XDP_LOST)
		*why = "frames from XDP have vanished, while those from TC arrived";
	else if (t->cause == LB_XDP_UNANSWERED)
		*why = "the last packets from XDP got no answer";
	else
		*why = "no packet of its trial has been answered yet";
	return t->failed ? LB_XDP_PAIR_FAILED : LB_XDP_PAIR_UNTRIED;
}

uint64_t lb_xdp_pairs_fallbacks(const struct lb_xdp_pairs *p)
{
	return __atomic_load_n(&p->fallbacks, __ATOMIC_RELAXED);
}
