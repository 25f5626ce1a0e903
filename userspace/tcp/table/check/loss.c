/* SPDX-License-Identifier: MIT */
/*
 * See loss.h. The program counts all payload that passes it. Payload beyond the stream's
 * progress was sent again, because it was lost behind the program, or its acknowledgement was. A
 * packet that is lost before it reaches the program leaves a gap first, and its repetition does not
 * count.
 *
 * Losses of a network come in bursts, and hit large packets more than small ones. So our own
 * packets are as large as a stream's, and they are compared with the flow's in short slices of
 * time. Even so they pass a congested link more easily than a stream's bursts. Its queue delays
 * them, so only a receiver that answers at once proves anything.
 *
 * This code must never blame this host for a network's losses: a false alarm is worse than a slow
 * flow.
 */
#include "tcp/table/check/loss.h"

#include <stddef.h>

#include "tcp/table/check/keepalive.h"
#include "tcp/table/entries.h"

/*
 * A flow is lossy when a twentieth of its data was sent again, at this many checks in a row. Such a
 * stream has lost most of its speed.
 */
#define LOSSY_PART  20u
#define LOSSY_LOOKS 2u
/* A flow that was compared is not compared again for this long. */
#define EXCUSED_MS 60000u

/* A receiver answers at once if no more steps of a slice have found an answer missing. */
#define WAITS_MAX 5u

#define SLICE_NS  500000000ull
#define ANSWER_NS 500000000ull
#define MAX_NS    15000000000ull
/* A flow with unacknowledged data that makes no progress for this long is left to stall.c. */
#define STUCK_NS 2000000000ull
/*
 * At most this part of a slice's data counts as lost, in thousandths: one burst must not prove
 * anything.
 */
#define SHARE_MAX 150u
/*
 * Expected losses of our own packets, in thousandths, before they prove anything. By chance fewer
 * than 3 of 20 expected losses happen once in two million comparisons.
 */
#define EXPECTED 20000u
#define LOST_MAX 3u
/* A peer that receives nothing sends again after 0.2, 0.6, 1.4, 3 and 6.2 seconds. */
#define REPEATS 2u
#define ENOUGH  50u
/* With a smaller window a sender may just repeat what a slow reader did not take. */
#define ROOM_MIN 4096

static uint32_t compare_load(const __u32 *v)
{
	return __atomic_load_n(v, __ATOMIC_RELAXED);
}

static struct lb_graft_loss_leg compare_read(const struct lb_graft *g, unsigned int i)
{
	/*
	 * <came> is read before <seq_end>: a packet in between looks like a gap, not like a
	 * repetition.
	 */
	const union lb_graft_came came = {__atomic_load_n(&g->leg[i].came.both, __ATOMIC_ACQUIRE)};

	return (struct lb_graft_loss_leg){came.packets, came.payload,
					  compare_load(&g->leg[i].seq_end)};
}

/*
 * Bytes that were sent again between <from> and <to>. One byte for each packet is no repetition but
 * a keepalive, or the probe of a closed window.
 */
static uint32_t compare_repeated(const struct lb_graft_loss_leg *from,
				 const struct lb_graft_loss_leg *to)
{
	uint32_t more = to->payload - from->payload - (to->seq_end - from->seq_end);

	return (int32_t)more > 0 && more > to->packets - from->packets ? more : 0;
}

/* --- suspicion -------------------------------------------------------------------------------- */

bool lb_graft_check_lossy(const struct lb_graft *g, struct lb_graft_loss *l, uint64_t now_ns)
{
	uint32_t now_ms = (uint32_t)(now_ns / 1000000);
	bool owes = lb_graft_owes_ack(g, 0) || lb_graft_owes_ack(g, 1);
	bool lossy = false, sent = false, stuck = false;

	for (unsigned int i = 0; i < 2; i++) {
		const struct lb_graft_loss_leg now = compare_read(g, i), last = l->leg[i];

		/*
		 * Nothing is written for a silent flow: memory that was never written costs
		 * nothing.
		 */
		if (now.payload == last.payload)
			continue;
		l->leg[i] = now;
		if (!last.payload)
			continue;
		sent = true;
		/* Data that is sent again and not acknowledged is left to stall.c. */
		if ((now.seq_end == last.seq_end && owes) ||
		    (uint64_t)compare_repeated(&last, &now) * LOSSY_PART <
			    now.payload - last.payload)
			continue;
		lossy = true;
		stuck |= now.seq_end == last.seq_end;
	}
	if (lossy && l->lossy < UINT8_MAX)
		l->lossy++;
	else if (sent && !lossy)
		l->lossy = 0;
	/*
	 * A peer that receives nothing sends again less and less often, so there is no time for a
	 * second check.
	 */
	return (l->lossy >= LOSSY_LOOKS || stuck) && !l->told &&
	       (!l->excused_ms || now_ms - l->excused_ms >= EXCUSED_MS);
}

/* --- our own packets -------------------------------------------------------------------------- */

static void compare_send(struct lb_graft_compare *c, unsigned int i, uint64_t now_ns)
{
	__atomic_fetch_and(&c->g->leg[i].flags, ~(uint32_t)LB_GRAFT_ECHO, __ATOMIC_RELAXED);
	/*
	 * A packet that could not be sent has no answer and counts as lost. So this host is not
	 * blamed for the flow's losses.
	 */
	(void)lb_graft_probe_path(c->g, i);
	c->leg[i].sent_ns = now_ns;
	c->leg[i].sent++;
	c->slice_sent++;
}

static void compare_ask(struct lb_graft_compare *c, unsigned int i, uint64_t now_ns)
{
	struct lb_graft_compare_leg *leg = &c->leg[i];

	if (leg->sent_ns && !(compare_load(&c->g->leg[i].flags) & LB_GRAFT_ECHO)) {
		leg->slice_waits++;
		if (now_ns - leg->sent_ns < ANSWER_NS)
			return;
		leg->lost++;
	}
	compare_send(c, i, now_ns);
}

/* --- the flow's packets ----------------------------------------------------------------------- */

/*
 * Whether the other peer's window has space, so that leg <i>'s peer does not wait for a slow
 * reader.
 */
static bool compare_has_room(const struct lb_graft *g, unsigned int i)
{
	uint32_t sent = compare_load(&g->leg[i].seq_end) + g->leg[i].seq_shift;

	return (int32_t)(compare_load(&g->leg[i ^ 1].edge) - sent) >= ROOM_MIN;
}

/*
 * Counts what leg <i>'s peer has sent since the last step. False: the flow says nothing about the
 * network, because a slow reader may be the cause.
 */
static bool compare_watch(struct lb_graft_compare *c, unsigned int i)
{
	struct lb_graft_compare_leg *leg = &c->leg[i];
	const struct lb_graft_loss_leg now = compare_read(c->g, i);
	bool repeated = compare_repeated(&leg->step, &now);

	/*
	 * To repeat what the receiver has lost says nothing about acknowledgements that are lost.
	 */
	leg->repeats += repeated && !leg->awaits;
	leg->awaits = lb_graft_owes_ack(c->g, i ^ 1);
	c->moved |= now.seq_end != leg->step.seq_end;
	leg->step = now;
	return !repeated || compare_has_room(c->g, i);
}

static void compare_end_slice(struct lb_graft_compare *c, uint64_t now_ns)
{
	uint32_t worst = 0;

	for (unsigned int i = 0; i < 2; i++) {
		struct lb_graft_compare_leg *leg = &c->leg[i];
		uint64_t repeated = compare_repeated(&leg->slice, &leg->step);
		uint32_t share = repeated
					 ? (uint32_t)(repeated * 1000 /
						      (leg->step.payload - leg->slice.payload ?: 1))
					 : 0;

		if (share > worst && c->leg[i ^ 1].slice_waits <= WAITS_MAX)
			worst = share;
		c->leg[i ^ 1].slice_waits = 0;
		leg->slice = leg->step;
	}
	c->expected += (worst < SHARE_MAX ? worst : SHARE_MAX) * (c->slice_sent / 2);
	c->slice_sent = 0;
	c->slice_ns = now_ns;
}

/* --- the result ------------------------------------------------------------------------------- */

static enum lb_graft_compare_result compare_decide(const struct lb_graft_compare *c,
						   uint64_t now_ns)
{
	const struct lb_graft_compare_leg *leg = c->leg;
	uint32_t lost = leg[0].lost > leg[1].lost ? leg[0].lost : leg[1].lost;
	bool owes = lb_graft_owes_ack(c->g, 0) || lb_graft_owes_ack(c->g, 1);

	if (lost >= LOST_MAX || now_ns - c->begun_ns >= MAX_NS ||
	    (!c->moved && owes && now_ns - c->begun_ns >= STUCK_NS))
		return LB_GRAFT_ALIKE;
	if (!c->moved && !owes && !lost && leg[0].sent >= ENOUGH && leg[1].sent >= ENOUGH &&
	    (leg[0].repeats >= REPEATS || leg[1].repeats >= REPEATS))
		return LB_GRAFT_CUT_OFF;
	return c->moved && c->expected >= EXPECTED ? LB_GRAFT_WORSE : LB_GRAFT_COMPARES;
}

void lb_graft_compare_begin(struct lb_graft_compare *c, struct lb_graft *g, uint64_t now_ns)
{
	*c = (struct lb_graft_compare){.g = g, .begun_ns = now_ns, .slice_ns = now_ns};
	for (unsigned int i = 0; i < 2; i++) {
		c->leg[i].step = c->leg[i].slice = compare_read(g, i);
		c->leg[i].awaits = lb_graft_owes_ack(g, i ^ 1);
	}
}

enum lb_graft_compare_result lb_graft_compare_step(struct lb_graft_compare *c, uint64_t now_ns)
{
	enum lb_graft_compare_result ret = LB_GRAFT_COMPARES;

	for (unsigned int i = 0; i < 2; i++) {
		if (!compare_watch(c, i))
			ret = LB_GRAFT_ALIKE;
		compare_ask(c, i, now_ns);
	}
	if (now_ns - c->slice_ns >= SLICE_NS)
		compare_end_slice(c, now_ns);
	if (ret == LB_GRAFT_COMPARES)
		ret = compare_decide(c, now_ns);
	if (ret != LB_GRAFT_COMPARES)
		c->g = NULL;
	return ret;
}
