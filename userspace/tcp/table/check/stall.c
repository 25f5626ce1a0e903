/* SPDX-License-Identifier: MIT */
/*
 * See stall.h. A host that is down and packets that are lost on the way look alike: data is sent
 * again and not acknowledged. A probe of our own, which no graft carries, tells them apart.
 * Once the peer has answered, probes are as large as the lost packets: a congested link or an MTU
 * black hole drops those, and not small ones.
 *
 * A receiver that reads slowly is no stall: it answers each packet that is sent again with a bare
 * acknowledgement. A flow whose peers receive each other's packets must never count as
 * LB_GRAFT_LOST.
 */
#include "tcp/table/check/stall.h"

#include "tcp/table/check/keepalive.h"

/* TCP retransmits after 0.2, 0.6, 1.4 and 3 seconds. */
#define ASK_AFTER_MS  1500u
#define LOST_AFTER_MS 4000u
/*
 * A sender that probes the MTU has got through a black hole by then. If the flow still stalls, the
 * path may have a lower MTU than our large probes, which its sender has learned.
 */
#define MODEST_AFTER_MS 30000u
#define ANSWERS         2u
#define UNANSWERED      4u
#define REPEATS_MAX     100u
/* A network that loses a twentieth in each direction answers them all once in 700 bursts. */
#define BURST 64u
/* Further repetitions that must be lost in a network that loses our packets too. */
#define REPEATS_IF_LOSSY 3u
/* A network that loses more of them may lose any number of repetitions. */
#define LOST_MOST (BURST / 4)

static bool stall_has_moved(const struct lb_graft *g, const struct lb_graft_stall *s)
{
	for (unsigned int i = 0; i < 2; i++)
		if (g->leg[i].seq_end != s->leg[i].seq_end ||
		    g->leg[i].ack_max != s->leg[i].ack_max)
			return true;
	return !s->since_ms;
}

static void stall_begin(const struct lb_graft *g, struct lb_graft_stall *s, uint32_t now_ms)
{
	*s = (struct lb_graft_stall){.since_ms = now_ms | 1, .told = s->told, .loss = s->loss};
	for (unsigned int i = 0; i < 2; i++)
		s->leg[i] = (struct lb_graft_stall_leg){
			.seq_end = g->leg[i].seq_end,
			.ack_max = g->leg[i].ack_max,
			.packets = g->leg[i].came.packets,
			.looked = g->leg[i].came.packets,
			.payload = g->leg[i].came.payload,
		};
}

/*
 * Counts repetitions and answers since the last check. A timeout repeats one packet, and by the
 * time of our first probe the timeouts are over a second apart.
 */
static void stall_count(const struct lb_graft *g, struct lb_graft_stall *s)
{
	for (unsigned int i = 0; i < 2; i++) {
		struct lb_graft_stall_leg *leg = &s->leg[i];
		uint32_t payload = g->leg[i].came.payload, packets = g->leg[i].came.packets;
		bool repeated = payload != leg->payload;

		if (repeated && leg->repeats < REPEATS_MAX)
			leg->repeats++;
		if (leg->probes && packets != leg->looked)
			leg->answers += packets - leg->looked - repeated;
		leg->payload = payload;
		leg->looked = packets;
	}
}

/*
 * How many answers have come from leg <i>'s peer. Data that it sends again is no answer: a peer
 * behind a dead gateway sends that too, and receives packets neither from the other peer nor from
 * us.
 */
static uint32_t stall_answers(const struct lb_graft *g, const struct lb_graft_stall *s,
			      unsigned int i)
{
	return s->leg[i].repeats ? s->leg[i].answers : g->leg[i].came.packets - s->leg[i].packets;
}

/*
 * Notes the first answer of leg <i>'s peer. What the other peer sent before it may have been lost
 * while the network was down. So the other peer has to send again after the answer, and twice when
 * a probe was lost too.
 */
static void stall_note_answer(struct lb_graft_stall *s, unsigned int i, uint32_t came)
{
	struct lb_graft_stall_leg *leg = &s->leg[i];

	if (!came || leg->enough)
		return;
	leg->unanswered = (uint8_t)(leg->probes - came);
	leg->enough = s->leg[i ^ 1].repeats + (leg->unanswered ? 2 : 1);
}

/* Whether a peer has answered the small probe, and none of the large ones. */
static bool stall_loses_large(const struct lb_graft *g, const struct lb_graft_stall *s)
{
	for (unsigned int i = 0; i < 2; i++)
		if (s->leg[i].probes && s->leg[i].enough && stall_answers(g, s, i) < ANSWERS)
			return true;
	return false;
}

static int stall_probe(const struct lb_graft *g, const struct lb_graft_stall *s, unsigned int i)
{
	return s->modest ? lb_graft_probe_path(g, i) : lb_graft_probe_mtu(g, i);
}

/*
 * Finds out why leg <i>'s peer does not acknowledge what the other one sends again. May send a
 * probe.
 */
static enum lb_graft_stall_cause stall_decide(const struct lb_graft *g, struct lb_graft_stall *s,
					      unsigned int i, uint32_t waited_ms)
{
	struct lb_graft_stall_leg *leg = &s->leg[i];
	uint32_t came = stall_answers(g, s, i);
	bool repeated = s->leg[i ^ 1].repeats >= 2 && waited_ms >= LOST_AFTER_MS;

	if (came > leg->probes)
		return LB_GRAFT_FLOWS;
	stall_note_answer(s, i, came);
	if (repeated && came >= ANSWERS && s->leg[i ^ 1].repeats >= leg->enough) {
		if (s->burst == LB_GRAFT_BURST_DUE)
			s->deaf = (uint8_t)i;
		return LB_GRAFT_LOST;
	}
	if (repeated && !came && leg->probes >= UNANSWERED && !s->told) {
		s->told = true;
		return LB_GRAFT_HOST_SILENT;
	}
	if (leg->probes < UINT8_MAX && !(came ? stall_probe(g, s, i) : lb_graft_probe_peer(g, i)))
		leg->probes++;
	return LB_GRAFT_FLOWS;
}

enum lb_graft_stall_cause lb_graft_check_stalled(const struct lb_graft *g, struct lb_graft_stall *s,
						 uint64_t now_ns)
{
	uint32_t now_ms = (uint32_t)(now_ns / 1000000);

	if (!lb_graft_owes_ack(g, 0) && !lb_graft_owes_ack(g, 1)) {
		/*
		 * Nothing is written for other flows: memory that was never written costs nothing.
		 */
		if (s->since_ms)
			*s = (struct lb_graft_stall){.loss = s->loss};
		return LB_GRAFT_FLOWS;
	}
	if (stall_has_moved(g, s)) {
		stall_begin(g, s, now_ms);
		return LB_GRAFT_FLOWS;
	}
	if (!s->modest && now_ms - s->since_ms >= MODEST_AFTER_MS && stall_loses_large(g, s)) {
		stall_begin(g, s, now_ms);
		s->modest = true;
		return LB_GRAFT_FLOWS;
	}
	stall_count(g, s);
	for (unsigned int i = 0; i < 2 && now_ms - s->since_ms >= ASK_AFTER_MS; i++) {
		enum lb_graft_stall_cause cause;

		if (!lb_graft_owes_ack(g, i) || !s->leg[i ^ 1].repeats)
			continue;
		cause = stall_decide(g, s, i, now_ms - s->since_ms);
		if (cause != LB_GRAFT_FLOWS)
			return cause;
	}
	return LB_GRAFT_FLOWS;
}

uint32_t lb_graft_stall_lost_probes(const struct lb_graft *g, const struct lb_graft_stall *s)
{
	const struct lb_graft_stall_leg *leg = &s->leg[s->deaf];
	uint32_t explained = stall_answers(g, s, s->deaf) + leg->unanswered;

	return explained < leg->probes ? leg->probes - explained : 0;
}

void lb_graft_stall_send_burst(const struct lb_graft *g, struct lb_graft_stall *s)
{
	struct lb_graft_stall_leg *leg = &s->leg[s->deaf];

	s->burst = LB_GRAFT_BURST_SENT;
	for (unsigned int i = 0; i < BURST && leg->probes < UINT8_MAX; i++)
		leg->probes += !stall_probe(g, s, s->deaf);
}

bool lb_graft_stall_is_proven(const struct lb_graft *g, struct lb_graft_stall *s)
{
	uint32_t lost = lb_graft_stall_lost_probes(g, s);

	if (!lost || (s->burst == LB_GRAFT_BURST_COUNTED && lost <= LOST_MOST))
		return true;
	s->burst = LB_GRAFT_BURST_COUNTED;
	for (unsigned int i = 0; i < 2; i++)
		s->leg[i].enough = s->leg[i ^ 1].repeats + REPEATS_IF_LOSSY;
	return false;
}
